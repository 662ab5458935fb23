"""absent_names.py PREFIX: prints the names of this Python's system modules that macOS's CPython lacks.

PREFIX holds conda-forge's build for osx-arm64. A name counts as present if that build has it as a C string.
"""

import importlib
import json
import sys
import sysconfig
from pathlib import Path

MODULES = ("posix", "select", "mmap", "fcntl", "_signal", "_socket", "resource", "time", "errno")
KEPT = "AF_PACKET"  # psutil's build for Linux needs it


def absent_names(prefix, module):
    python = f"python{sysconfig.get_python_version()}"
    binary = next(prefix.glob(f"lib/{python}/lib-dynload/{module}.*.so"), prefix / "bin" / python)
    strings = {one.rpartition(b".")[2] for one in binary.read_bytes().split(b"\0")}
    names = (one for one in dir(importlib.import_module(module)) if not one.startswith("_"))
    return [one for one in names if one.encode() not in strings and one != KEPT]


if __name__ == "__main__":
    json.dump({module: absent_names(Path(sys.argv[1]), module) for module in MODULES}, sys.stdout, indent=0)
