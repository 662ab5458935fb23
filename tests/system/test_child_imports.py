"""A child process imports the same modules as its parent."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import pubsub_cluster

PROGRAM = """
import os, subprocess, sys
generation = int(sys.argv[1])
if generation == 0:
    {prepare}
import dataclasses, library, pubsub_cluster
from pubsub_cluster.system.child_process import child_environment
print(dataclasses.__file__, library.__file__, pubsub_cluster.__file__, flush=True)
if generation < 2:
    subprocess.run([sys.executable, __file__, str(generation + 1)], env=child_environment(), check=True)
"""
INSTALL = "sys.path.append(os.path.abspath('installed'))"


@pytest.mark.long
@pytest.mark.parametrize(
    ("prepare", "python_path", "files"),
    [
        pytest.param(INSTALL, "", ["installed/dataclasses.py"], id="a backport beside the package"),
        pytest.param(INSTALL, "other", ["other/library.py"], id="a library on PYTHONPATH"),
        pytest.param(f"sys.path.append('other'); {INSTALL}", "", ["other/library.py"], id="two site folders"),
        pytest.param(
            "sys.path.insert(0, 'installed')", "other", ["other/pubsub_cluster/__init__.py"], id="two copies"
        ),
        pytest.param(
            f"{INSTALL}; os.environ['PYTHONPATH'] = 'other'",
            "",
            ["other/pubsub_cluster/__init__.py"],
            id="a copy that only children would see",
        ),
    ],
)
def test_children_and_grandchildren_import_what_the_parent_does(prepare, python_path, files, tmp_path):
    for name in ["installed/library.py", *files]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "installed/pubsub_cluster").symlink_to(Path(pubsub_cluster.__file__).parent)
    (tmp_path / "program.py").write_text(PROGRAM.format(prepare=prepare))
    command, environment = [sys.executable, "program.py", "0"], os.environ | {"PYTHONPATH": python_path}
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=120)
    parent, child, grandchild = output.splitlines()
    assert parent == child == grandchild
