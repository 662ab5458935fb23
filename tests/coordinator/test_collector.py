"""The schedule of the coordinator's garbage collections."""

import subprocess
import sys

import pytest

from tests.support.systems import needs_linux

# The sizes are those of the whole process, so each test needs a new one.
PRELUDE = """
import resource, sys, weakref
import psutil
from pubsub_cluster.coordinator.garbage import CHECK_INTERVAL_S as HOUR, Collector

class Cycle:
    def __init__(self, content):
        self.itself, self.content = self, content

def old_garbage(content=None):
    cycle = Cycle(content)
    collector.collect(0.0)
    return weakref.ref(cycle)

block_count, size_bytes = sys.getallocatedblocks(), psutil.Process().memory_info().rss
collector = Collector(0.0)
"""


def run(script):
    subprocess.run([sys.executable, "-c", PRELUDE + script], check=True, timeout=60)


@pytest.mark.parametrize(
    "content",
    [
        "[object() for _ in range(block_count)]",
        pytest.param("b'x' * size_bytes", marks=needs_linux("malloc_trim")),
    ],
)
def test_cycles_that_have_grown_the_process_are_freed_at_the_next_check(content):
    run(f"""
for due_s in (HOUR, 2 * HOUR, 3 * HOUR):
    alive = old_garbage({content})
    collector.collect(due_s - 1)
    assert alive() is not None
    collector.collect(due_s)
    assert alive() is None
""")


def test_a_process_that_has_stopped_growing_has_no_full_collection():
    run("""
rules = [object() for _ in range(block_count)]
collector.collect(HOUR)
alive = old_garbage()
for hour in range(2, 100):
    collector.collect(hour * HOUR)
assert alive() is not None
""")


def test_a_check_without_a_free_file_descriptor_is_left_to_the_next():
    run("""
alive, usual = old_garbage(b"x" * size_bytes), resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (0, usual[1]))
collector.collect(HOUR)
resource.setrlimit(resource.RLIMIT_NOFILE, usual)
collector.collect(2 * HOUR)
assert alive() is None
""")
