"""What a newcomer meets first: the choice of an interpreter, and the list of make targets."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# An interpreter that reports another version, and makes no environment.
INTERPRETER = """#!{python} -S
import sys
sys.version_info = (3, {minor}, 0)
if sys.argv[1] == "-c":
    exec(sys.argv[2])
elif sys.argv[1] == "--version":
    print("Python 3.{minor}")
"""


@pytest.mark.parametrize(
    ("installed", "chosen", "warning"),
    [
        ({"python3": 15, "python3.14": 14}, "Python 3.14", ""),
        ({"python3": 14}, "Python 3.14", ""),
        ({"python3": 15}, "Python 3.15", ""),
        ({"python3": 13}, "", "No Python 3.14 or later was found"),
    ],
)
def test_the_set_up_prefers_a_supported_python(installed, chosen, warning, tmp_path):
    for name, minor in installed.items():
        (tmp_path / name).write_text(INTERPRETER.format(python=sys.executable, minor=minor))
        (tmp_path / name).chmod(0o755)
    command = [shutil.which("bash"), ROOT / ".ci/make-venv", tmp_path / "venv"]
    done = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True)
    assert done.returncode == (0 if chosen else 1)
    assert chosen in done.stdout
    assert warning in done.stderr if warning else not done.stderr


def test_help_shows_every_target_for_people():
    makefile = (ROOT / "Makefile").read_text()
    shown = set(re.findall(r"(?m)^#   make (\S+)", makefile))
    assert shown - {"CHECK"} == set(re.findall(r"(?m)^\.PHONY: help (.*)", makefile)[0].split())
