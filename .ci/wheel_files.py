"""Check that a wheel has exactly the tracked files of the package: ``wheel_files.py WHEEL``."""

import subprocess
import sys
import tomllib
from pathlib import Path
from zipfile import ZipFile

LEFT_OUT = "docs/images/"  # the manual in a terminal shows no pictures

folders = tomllib.loads(Path("pyproject.toml").read_text())["tool"]["setuptools"]["package-dir"]
expected = {
    package.replace(".", "/") + name.removeprefix(folder)
    for package, folder in folders.items()
    for name in subprocess.check_output(["git", "ls-files", "-z", folder], text=True).split("\0")
    if name and not (name.startswith(LEFT_OUT) or Path(name).is_symlink())
}
found = {name for name in ZipFile(sys.argv[1]).namelist() if ".dist-info/" not in name}
if found != expected:
    sys.exit(f"The wheel lacks {sorted(expected - found)}, and has the untracked {sorted(found - expected)}.")
