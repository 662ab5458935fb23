"""A digest of all that Numba reads to compile a function: its bytecode, its constants and its helpers.

Comments, line numbers and the other contents of its modules do not count, so an upgrade keeps most kernels.
"""

import enum
import hashlib
import re
from collections.abc import Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

import numpy as np
from llvmlite import ir
from numba.core import dispatcher, extending, serialize, types

from pubsub_cluster.workers.kernels._sources import source_digest

_LIBRARIES = {"builtins", "llvmlite", "math", "numba", "numpy"}  # their versions are in a file's name too
_COMPILER = [  # read at import: by the first call, an upgrade may have replaced the files
    re.sub(r'(?s)""".*?"""', "", Path(__file__).with_name(name).read_text(encoding="utf-8"))
    for name in ("_cache.py", "_compiler.py")
]
_COMPILER_DIGEST = hashlib.sha256("".join(_COMPILER).encode()).digest()
_readings: dict[FunctionType, _Reading] = {}


def code_digest(function: Any) -> str:
    """Return the digest of a Python function and of all that it calls. Its module must be fully imported."""
    digest, numbers, pending = hashlib.sha256(_COMPILER_DIGEST), {function: 0}, [function]
    for one in pending:
        reading = _readings.get(one) or _readings.setdefault(one, _Reading(one))
        for called in reading.called:
            if called not in numbers:
                numbers[called] = len(numbers)
                pending.append(called)
        digest.update(reading.digest + repr([numbers[called] for called in reading.called]).encode())
    return digest.hexdigest()


class _Reading:
    """The digest of one function without its helpers, and those helpers."""

    def __init__(self, function: FunctionType) -> None:
        self.called: list[FunctionType] = []
        self._function = function
        self._names = dict.fromkeys(_names_in(function.__code__))
        self._modules: set[ModuleType] = set()
        cells = tuple(cell.cell_contents for cell in function.__closure__ or ())
        own = self._described((function.__code__, function.__defaults__, function.__kwdefaults__, cells))
        described = function.__module__, function.__qualname__, own, self._used_of(function.__globals__)
        self.digest = hashlib.sha256(repr(described).encode()).digest()

    def _used_of(self, scope: dict[str, Any]) -> object:
        return [(name, self._described(scope[name])) for name in self._names if name in scope]

    def _described(self, value: Any) -> object:
        if type(value) in (int, float, bool, str, bytes, type(None)):
            return value
        if isinstance(value, dispatcher.Dispatcher):
            self.called.append(value.py_func)
            return type(value).__name__, sorted(value.targetoptions.items())
        if isinstance(value, types.Type | ir.Type):
            return "type", str(value)
        if isinstance(value, CodeType):
            constants = _constants_of(value)
            if constants and isinstance(constants[0], str) and constants[0] == self._function.__doc__:
                constants = (None, *constants[1:])
            variables = value.co_varnames, value.co_freevars, value.co_argcount, value.co_kwonlyargcount
            code = value.co_code, value.co_exceptiontable, value.co_flags, value.co_names
            return code, variables, self._described(constants)
        if type(value) is tuple:
            return [self._described(one) for one in value]
        if isinstance(value, tuple):
            return self._described(type(value)), [self._described(one) for one in value]
        if isinstance(value, extending._Intrinsic):
            self.called.append(value._defn)
            return "intrinsic"
        return self._described_rare(value)

    def _described_rare(self, value: Any) -> object:
        if isinstance(value, np.ndarray | np.generic) and not value.dtype.hasobject:
            return type(value).__name__, str(value.dtype), value.shape, value.strides, value.tobytes()
        if isinstance(value, slice):
            return "slice", self._described((value.start, value.stop, value.step))
        if isinstance(value, enum.Enum):
            return self._described(type(value)), value.name
        if isinstance(value, ModuleType):
            if value.__name__.partition(".")[0] in _LIBRARIES or value in self._modules:
                return "module", value.__name__
            self._modules.add(value)
            return "module", self._used_of(vars(value))
        name = str(getattr(value, "__module__", "")), getattr(value, "__qualname__", None)
        if isinstance(value, enum.EnumType):
            members: Any = value.__members__
            return (
                name,
                issubclass(value, int),
                [(key, self._described(members[key].value)) for key in members],
            )
        if isinstance(value, type) and hasattr(value, "_fields"):
            return name, value._fields, self._described(value.__new__.__defaults__)
        if name[0].partition(".")[0] in _LIBRARIES and name[1]:
            return name
        if isinstance(value, FunctionType):  # such as one that writes the code of an intrinsic
            self.called.append(value)
            return "function"
        # What this depends on is unknown, so every imported file counts.
        content = None if name[1] else serialize.dumps(value)
        return name, content, source_digest(Path(self._function.__code__.co_filename))


def _constants_of(code: CodeType) -> tuple[Any, ...]:
    """Return the constants without the annotations of inner functions, which are code too but never run."""
    return tuple(None if getattr(one, "co_name", "") == "__annotate__" else one for one in code.co_consts)


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the names of the globals and attributes that some code uses."""
    yield from code.co_names
    for constant in _constants_of(code):
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
