"""Kernel caches that are empty or lack a kernel, for tests of a first use."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from functools import cache

import psutil

from pubsub_cluster.system.compilers import BACKGROUND_LOCK
from tests.support.clusters import wait_until


@cache
def precompiled():
    """Return the paths of all kernels in the usual cache. The first call must see the usual environment."""
    report = json.loads(
        subprocess.check_output([sys.executable, "-m", "pubsub_cluster.cli", "precompile", "--json"])
    )
    return [os.path.join(report["folder"], name) for name in report["files"]]


def copy_all_but(kernel, store):
    """Fill a cache, and return the paths of the files of one kernel that it still lacks."""
    left_out = [path for path in precompiled() if os.path.basename(path).startswith(f"{kernel}-")]
    for path in set(precompiled()).difference(left_out):
        shutil.copy(path, store.writable)
    return left_out


def background_compilers(store):
    """Return the processes that fill a cache."""
    return [
        one for one in psutil.process_iter(["cmdline"]) if str(store.writable) in (one.info["cmdline"] or ())
    ]


def wait_for_background_compilers(store):
    wait_until(lambda: not background_compilers(store), "the end of the background compiler", 120)


@contextlib.contextmanager
def as_background_compiler(store):
    """Hold the lock of that process, so that any other one ends at once."""
    with store.lock(BACKGROUND_LOCK):
        yield
        wait_for_background_compilers(store)
