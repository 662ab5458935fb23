"""The disk cache of kernels: one file per kernel and signature, named by all that its code depends on.

Numba's own cache ignores changes in imported files, is tied to the installation's path, and refuses a
read-only folder. It also loads what only compiling needs: each kernel's IR, and all of Numba's registries.
"""

import hashlib
import pickle
import sys
from collections.abc import Callable
from typing import Any

import llvmlite
import numba
import numpy as np
from llvmlite import binding as llvm
from llvmlite import ir
from numba.core import caching, compiler, config, serialize, sigutils, types

from pubsub_cluster.workers.compilation.store import KernelStore, cache_roots
from pubsub_cluster.workers.kernels._digest import code_digest

STORE = KernelStore(cache_roots())

_VERSIONS = (numba.__version__, llvmlite.__version__, np.__version__, sys.implementation.cache_tag)
_SETTINGS = ("BOUNDSCHECK", "OPT", "LOOP_VECTORIZE", "SLP_VECTORIZE", "DEBUGINFO_DEFAULT")


class KernelCache(caching.NullCache):
    """Numba's cache interface for one kernel, over `STORE`."""

    def __init__(self, function: Callable[..., Any], options: dict[str, Any]) -> None:
        self._function, self._options = function, sorted(options.items())

    def file_name(self, signature: Any, context: Any) -> str:
        """Return the name of the file for some argument types and the processor of a target context."""
        function = self._function
        key = (
            code_digest(function),
            self._options,
            [_describe(argument) for argument in sigutils.normalize_signature(signature)[0]],
            context.codegen().magic_tuple(),
            [getattr(config, name) for name in _SETTINGS],
            _VERSIONS,
        )
        return f"{function.__name__}-{hashlib.sha256(repr(key).encode()).hexdigest()[:24]}.nbc"

    def load_overload(self, sig: Any, target_context: Any) -> Any:
        """Return the stored compile result, or None."""
        content = STORE.read(self.file_name(sig, target_context))
        if content is None:
            return None
        symbols, state = pickle.loads(content)
        if not all(map(llvm.address_of_symbol, symbols)):
            target_context.refresh()  # defines the rest of Numba's runtime
        return compiler.CompileResult._rebuild(target_context, *state)

    def save_overload(self, sig: Any, cres: Any) -> None:
        """Store a compile result, unless it contains addresses of this process."""
        if not cres.library.has_dynamic_globals:
            STORE.write(self.file_name(sig, cres.target_context), serialize.dumps(_stored_form(cres)))


def _stored_form(result: Any) -> tuple[list[str], tuple[Any, ...]]:
    """Return the external symbols of a compile result, and the state to rebuild it from."""
    (name, kind, (machine_code, _)), *rest = result._reduce()
    module = result.library._final_module
    # Other kernels link this one's `Helper`, so of its IR Numba needs only the names that it defines.
    names, external = ir.Module(), []
    for symbol in (*module.functions, *module.global_variables):
        if symbol.name.startswith("llvm."):
            continue
        if symbol.is_declaration:
            external.append(symbol.name)
        elif symbol.name:
            ir.GlobalVariable(names, ir.IntType(8), symbol.name).linkage = "internal"
    bitcode = llvm.parse_assembly(str(names)).as_bitcode()
    return external, ((name, kind, (machine_code, bitcode)), *rest)


def _describe(argument: Any) -> object:
    """Describe a type with the field names of its tuples, which the kernel's code does not show."""
    if isinstance(argument, types.EnumMember):
        return str(argument), list(argument.instance_class)  # type: ignore[call-overload]
    if not isinstance(argument, types.BaseTuple):
        return str(argument)
    members = [_describe(member) for member in argument]
    if isinstance(argument, types.BaseNamedTuple):
        return argument.instance_class, argument.fields, members
    return members
