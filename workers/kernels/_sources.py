"""A digest of a module's source and of every project module that it imports, directly or not.

What a module has computed and stored is stale when any of them changes.
"""

import functools
import hashlib
import re
from pathlib import Path

PACKAGE = Path(__file__).parents[2]

# Parsing the files with `ast` would slow every start. The project has absolute imports only.
_IMPORT = re.compile(r"(?:from|import) pubsub_cluster([\w.]*)(?: import (\([^)]*\)|.*))?")


@functools.cache
def source_digest(source: Path, package: Path = PACKAGE) -> str:
    """Return the digest for a source file. It does not depend on paths or modification times."""
    digests = sorted(_read(path, package)[0] for path in imported_sources(source, package))
    return hashlib.sha256(b"".join(digests)).hexdigest()


def imported_sources(source: Path, package: Path = PACKAGE) -> set[Path]:
    """Return a file and the files below `package` that it transitively imports."""
    found, pending = {source}, [source]
    while pending:
        new = _read(pending.pop(), package)[1] - found
        found |= new
        pending.extend(new)
    return found


@functools.cache
def _read(source: Path, package: Path) -> tuple[bytes, set[Path]]:
    text = source.read_text(encoding="utf-8")
    modules = []
    for module, names in _IMPORT.findall(re.sub("#.*", "", text)):
        path = package.joinpath(*module.split("."))
        modules.append(path)
        if path.is_dir():
            modules.extend(path / name for name in re.findall(r"\w+", names))
    files = (path / "__init__.py" if path.is_dir() else path.with_suffix(".py") for path in modules)
    return hashlib.sha256(f"{source.name}\0{text}".encode()).digest(), set(filter(Path.is_file, files))
