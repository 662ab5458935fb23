"""A native thread does not crash a program that ends right after starting it."""

import subprocess
import sys

PROGRAM = """
import sys
from pubsub_cluster.system.greenlets import start_native_thread
sys.setswitchinterval(60)  # the new thread runs only if this one waits
begun = []
start_native_thread(lambda: begun.append(True))
assert begun
"""


def test_a_native_thread_has_begun_when_its_start_returns():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
