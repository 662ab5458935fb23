"""A kernel's digest changes with all that its machine code depends on, and with nothing else."""

import sys
from types import ModuleType

import numba
import pytest

from pubsub_cluster.workers import precompile
from pubsub_cluster.workers.kernels import _compiler, _digest

pytestmark = pytest.mark.skipif(numba.config.DISABLE_JIT, reason="nothing is compiled")

OTHER = """
import enum
from typing import NamedTuple
import numpy as np
from numba.extending import intrinsic
from pubsub_cluster.workers.kernels._jit import leaf, routine

UNUSED, LIMIT, DEEP, SIZES, SHIFT = 10, 11, 12, (13, 0.5), 14
TABLE = np.array([15, 16], np.int32)
WIDE = np.uint32(17)

class Kind(enum.IntEnum):
    FIRST = 18

class Pair(NamedTuple):
    left: int
    right: int = 19

def writing(offset):
    def generate(context, builder, signature, arguments):
        return SHIFT + offset
    return generate

write = writing(20)

@intrinsic
def machine(typing_context, value):
    return value(value), write

@leaf
def inner(value, step=21):
    return inner(value - step) + DEEP + machine(value)

@routine
def outer(value):
    '''Return a sum.'''
    return inner(value) + TABLE[0] + WIDE + SIZES[0] + Kind.FIRST + Pair(22).left  # a comment

@routine
def uncalled():
    return 23
"""
KERNEL = "import other\nfrom other import outer\ndef top(value): return outer(value) + other.LIMIT"


def digest_with(source, monkeypatch):
    monkeypatch.setitem(sys.modules, "other", other := ModuleType("other"))
    exec(source, vars(other))
    exec(KERNEL, scope := {})
    return _digest.code_digest(scope["top"])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        *[(str(number), "99") for number in range(11, 23)],
        ("np.int32", "np.uint32"),
        ("np.uint32", "np.uint64"),
        ("13,", "13.0,"),
        ("value - step", "value + step"),
        ("@leaf", "@routine"),
        ("right:", "middle:"),
    ],
)
def test_what_a_kernel_uses_changes_its_digest(old, new, monkeypatch):
    assert digest_with(OTHER.replace(old, new), monkeypatch) != digest_with(OTHER, monkeypatch)


@pytest.mark.parametrize(
    ("old", "new"),
    [("10", "99"), ("23", "99"), ("a comment", "a note"), ("a sum", "a total"), ("@leaf", "\n\n@leaf")],
)
def test_the_rest_of_its_modules_does_not(old, new, monkeypatch):
    assert old in OTHER
    assert digest_with(OTHER.replace(old, new), monkeypatch) == digest_with(OTHER, monkeypatch)


def test_only_a_value_of_an_unknown_kind_makes_whole_files_count(monkeypatch):
    whole, settings = [], {"limit": 1}
    monkeypatch.setattr(_digest, "source_digest", whole.append)
    monkeypatch.setattr(_digest, "_readings", {})
    package = precompile.__name__.partition(".")[0]
    ours = [one.py_func for one in _compiler.KERNELS if one.py_func.__module__.startswith(package)]
    assert len(set(map(_digest.code_digest, ours))) > 50 and not whole
    _digest.code_digest(lambda: settings)
    assert list(map(str, whole)) == [__file__]
