"""Lists the installed files that an executor needs: this package and the libraries that it imports.

``venv-pack`` would refuse an editable install, and would add Spark and Java, which executors already have.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from importlib import metadata
from importlib.util import cache_from_source, find_spec
from pathlib import Path, PurePosixPath

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.extras import install_advice

OWN_NAME = "pubsub-cluster"
WORKER_LIBRARIES = ("pandas", "pyarrow")
CONNECT_LIBRARIES = ("grpcio", "grpcio-status", "googleapis-common-protos", "zstandard")
"""Packed if they are installed: a worker imports them to run a function of a Spark Connect client."""
SUPPLIED_BY_SPARK = ("pyspark", "py4j")
_MAPPED_PACKAGES = ("cli", "coordinator", "shm", "tuner", "workers")
"""An editable install may keep these outside the package's folder."""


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
