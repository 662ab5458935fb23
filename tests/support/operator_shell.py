"""Runs commands as an operator types them, with this environment's ``pubsub-cluster`` on the path."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
ARCHIVE_SCRIPT = ROOT / "deploy/pubsub-cluster-archive"


def environment(folder, data_dir, **variables):
    """Programs in `folder` are on the path too."""
    path = os.pathsep.join([str(folder), str(Path(sys.executable).parent), os.environ["PATH"]])
    return os.environ | {"PATH": path, "PUBSUB_CLUSTER_DATA": str(data_dir), **variables}


def shell(commands, folder, data_dir, *, status=0, **variables):
    """Run `commands` in `folder`, check the exit status unless `status` is None, and return all output."""
    env = environment(folder, data_dir, **variables)
    done = subprocess.run(
        ["sh", "-ec", commands], cwd=folder, env=env, capture_output=True, text=True, timeout=300
    )
    output = done.stdout + done.stderr
    assert status in (None, done.returncode), f"{commands}\nexited with {done.returncode}:\n{output}"
    return output


def write_program(path, commands):
    path.write_text(f"#!/bin/sh\n{commands}\n")
    path.chmod(0o700)
