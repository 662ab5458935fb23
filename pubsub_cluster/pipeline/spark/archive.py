"""Writes the archive for ``spark-submit --archives``: libraries, compiled kernels and a start script.

``venv-pack`` would refuse an editable install, and would add Spark and Java, which executors already have.
"""

import io
import json
import os
import re
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from importlib import metadata
from importlib.util import cache_from_source, find_spec
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from pubsub_cluster.base.errors import CallerError, StartError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.system.cpus import has_avx2
from pubsub_cluster.workers.compilation.store import KernelStore, cache_roots

SUFFIXES = (".tar.gz", ".tgz")
"""Spark chooses how to unpack an archive by its name."""
LAUNCHER = "bin/python"
PORTABLE_X86 = "x86-64-v3"
_KERNELS = PurePosixPath("pubsub_cluster/workers/compilation/kernels")  # where `KernelStore` looks first
_SCRIPT = """#!/bin/sh
# Starts the host's Python with the packed libraries and kernels.
root=$(cd "$(dirname "$0")/.." && pwd)
export PYTHONPATH="${{PYTHONPATH:+$PYTHONPATH:}}$root/lib"
if [ -z "$NUMBA_CPU_NAME" ] && {cpu_test}; then
    export {cpu_settings}
fi
for python in {python} {packer}; do
    command -v "$python" >/dev/null && exec "$python" "$@"
done
echo "pubsub-cluster: this archive needs {python}, which is not on the PATH ($PATH)." \\
    "Install it on every host, or pack with the version of Python that the hosts have." >&2
exit 127
"""
OWN_NAME = "pubsub-cluster"
WORKER_LIBRARIES = ("pandas", "pyarrow")
CONNECT_LIBRARIES = ("grpcio", "grpcio-status", "googleapis-common-protos", "zstandard")
"""Packed if they are installed: a worker imports them to run a function of a Spark Connect client."""
SUPPLIED_BY_SPARK = ("pyspark", "py4j")
_MAPPED_PACKAGES = ("cli", "coordinator", "shm", "tuner", "workers")
"""An editable install may keep these outside the package's folder."""


class Packed(NamedTuple):
    """An archive, the Python that it needs, and the processor that its kernels are compiled for."""

    archive: Path
    size_bytes: int
    python: str
    cpu: str
    kernels: int


def pack(archive: Path, include: Iterable[str] = ()) -> Packed:
    """Write the archive, with the further installed libraries in `include`. It replaces an earlier one.

    Raises
    ------
    CallerError
        Spark could not use this name, it names something else, or a library cannot be packed.
    StartError
        The kernels cannot be compiled or stored.
    """
    archive = archive.absolute()
    _check_target(archive)
    files, cpu = installed_files(include), _cpu_settings()
    kernels = _compiled_kernels(cpu)
    files |= {_KERNELS / path.name: path for path in kernels}
    python = f"python{sys.version_info.major}.{sys.version_info.minor}"
    draft = archive.with_name(f".{archive.name}.{os.getpid()}")
    try:
        archive.parent.mkdir(parents=True, exist_ok=True)
        _write(draft, _launcher(python, cpu), files)
        draft.replace(archive)
    except OSError as error:
        raise CallerError(
            f"the archive {archive} cannot be written", seen=str(error), remedy="Choose another --output."
        ) from None
    finally:
        if draft.exists():
            draft.unlink()
    return Packed(archive, archive.stat().st_size, python, cpu["NUMBA_CPU_NAME"], len(kernels))


def submit_options(archive: Path) -> list[str]:
    """Return the options of ``spark-submit`` that make executors use an archive."""
    return [
        *("--archives", f"{archive.as_uri()}#env"),
        *("--conf", f"spark.pyspark.python=./env/{LAUNCHER}"),
        *("--conf", f"spark.pyspark.driver.python={sys.executable}"),
    ]


def _check_target(archive: Path) -> None:
    if not archive.name.endswith(SUFFIXES):
        raise CallerError(
            "Spark would not unpack an archive with this name",
            seen=archive.name,
            remedy=f"End the name with {' or '.join(SUFFIXES)}.",
        )
    if archive.exists() and not _is_packed(archive):
        raise CallerError(
            "the output exists, and is not an archive of `pipeline pack`",
            seen=str(archive),
            remedy="Remove it, or choose another --output.",
        )


def _is_packed(archive: Path) -> bool:
    try:
        with tarfile.open(archive) as tar:
            first = tar.next()
            return first is not None and first.name == LAUNCHER and first.isfile()
    except OSError, EOFError, tarfile.TarError:
        return False


def _cpu_settings() -> dict[str, str]:
    """Name a family of processors. Numba's default is this very model, which executors may not have."""
    name = os.environ.get("NUMBA_CPU_NAME") or (PORTABLE_X86 if has_avx2() else "generic")
    return {"NUMBA_CPU_NAME": name, "NUMBA_CPU_FEATURES": os.environ.get("NUMBA_CPU_FEATURES", "")}


def _compiled_kernels(cpu: Mapping[str, str]) -> list[Path]:
    """Fill this user's cache in another process, because Numba reads its target only once."""
    command = [sys.executable, "-m", "pubsub_cluster.cli", "precompile", "--json"]
    done = subprocess.run(command, env={**os.environ, **cpu}, stdout=subprocess.PIPE, check=False)
    result = {} if done.returncode else json.loads(done.stdout)
    if result.get("cpu") != cpu["NUMBA_CPU_NAME"]:  # it replaces a target that cannot run here
        raise StartError(
            f"the kernels could not be compiled for {cpu['NUMBA_CPU_NAME']}",
            seen=result.get("cpu") or f"`precompile` ended with code {done.returncode}",
            remedy="See its message above. This machine must be able to run code for that processor.",
        )
    folders = KernelStore(cache_roots()).folders
    return [
        next(folder / name for folder in reversed(folders) if (folder / name).exists())
        for name in result["files"]
    ]


def _launcher(python: str, cpu: Mapping[str, str]) -> str:
    return _SCRIPT.format(
        python=python,
        packer=shlex.quote(os.path.realpath(sys.executable)),
        # An older processor would die of an illegal instruction, so it compiles its own kernels.
        cpu_test="grep -qw avx2 /proc/cpuinfo" if cpu["NUMBA_CPU_NAME"] == PORTABLE_X86 else "true",
        cpu_settings=shlex.join(f"{name}={value}" for name, value in cpu.items()),
    )


def _write(path: Path, launcher: str, files: Mapping[PurePosixPath, Path]) -> None:
    folders = {folder for name in files for folder in name.parents}
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        script = launcher.encode()
        tar.addfile(_member(LAUNCHER, 0o755, len(script)), io.BytesIO(script))
        # Folders get their modes from here, not from the executor's umask: kernels that a group can
        # replace are not trusted.
        for folder in sorted(folders):
            member = _member(str("lib" / folder), 0o755)
            member.type = tarfile.DIRTYPE
            tar.addfile(member)
        for name, source in sorted(files.items()):
            status = source.stat()
            member = _member(f"lib/{name}", 0o755 if status.st_mode & 0o100 else 0o644, status.st_size)
            member.mtime = int(status.st_mtime)  # bytecode is valid only for the time of its source
            with source.open("rb") as file:
                tar.addfile(member, file)


def _member(name: str, mode: int, size_bytes: int = 0) -> tarfile.TarInfo:
    member = tarfile.TarInfo(name)
    member.mode, member.size = mode, size_bytes
    return member


def installed_files(include: Iterable[str] = ()) -> dict[PurePosixPath, Path]:
    """Return the files by their paths below ``site-packages``, with the bytecode that exists for them.

    Raises
    ------
    CallerError
        A library is not installed, or its files are not known.
    """
    files = dict(_own_files())
    for library in _libraries(include):
        files.update(_library_files(library))
    for name, path in list(files.items()):
        if path.suffix == ".py" and (bytecode := Path(cache_from_source(str(path)))).is_file():
            files[name.parent / "__pycache__" / bytecode.name] = bytecode
    return files


def _own_files() -> Iterator[tuple[PurePosixPath, Path]]:
    for package in ("pubsub_cluster", *(f"pubsub_cluster.{name}" for name in _MAPPED_PACKAGES)):
        spec = find_spec(package)
        assert spec is not None and spec.origin is not None
        root = Path(spec.origin).parent
        for folder, _, names in os.walk(root):
            for path in (Path(folder, name) for name in names if not name.endswith(".pyc")):
                yield PurePosixPath(*package.split("."), path.relative_to(root)), path


def _libraries(include: Iterable[str]) -> Iterator[metadata.Distribution]:
    """Yield the needed libraries and those that they require, each once."""
    waiting = [*include, *WORKER_LIBRARIES, OWN_NAME, *filter(_is_installed, CONNECT_LIBRARIES)]
    seen = set(SUPPLIED_BY_SPARK)
    while waiting:
        name = re.sub(r"[-_.]+", "-", waiting.pop()).lower()
        if name in seen:
            continue
        seen.add(name)
        if not _is_installed(name):
            remedy = install_advice("spark") if name in WORKER_LIBRARIES else "Install it, and pack again."
            raise CallerError("a library for the executors is not installed", seen=name, remedy=remedy)
        library = metadata.distribution(name)
        waiting += _requirements(library)
        if name != OWN_NAME:
            yield library


def _requirements(library: metadata.Distribution) -> Iterator[str]:
    for line in library.requires or ():
        requirement, _, condition = line.partition(";")
        name = re.split(r"[^\w.-]", requirement.strip())[0]
        # The installer has evaluated conditions such as the Python version.
        if not condition or ("extra" not in condition and _is_installed(name)):
            yield name


def _is_installed(name: str) -> bool:
    return bool(name) and any(True for _ in metadata.distributions(name=name))


def _library_files(library: metadata.Distribution) -> Iterator[tuple[PurePosixPath, Path]]:
    origin = json.loads(library.read_text("direct_url.json") or "{}")
    if library.read_text("RECORD") is None or origin.get("dir_info", {}).get("editable"):
        raise CallerError(
            "a library cannot be packed, because it is editable or has no list of its files",
            seen=library.name,
            remedy="Install it with pip in a virtual environment, without --editable.",
        )
    for file in library.files or ():
        if file.parts[0].removesuffix(".py") in sys.stdlib_module_names:
            continue  # an old backport; the archive is on PYTHONPATH, where it would hide the real module
        is_script = file.parts[0] == ".."
        if not is_script and "__pycache__" not in file.parts and (path := Path(file.locate())).is_file():
            yield PurePosixPath(file), path
