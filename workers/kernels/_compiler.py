"""Numba dispatchers that avoid repeated compiler work.

By default Numba optimises every helper and emits machine code for it, then does both again in each caller,
and it compiles a helper once more for every constant argument. Here a helper is compiled once per argument
types and only as far as LLVM IR; the kernel that links it is optimised as a whole.

With Numba's own pipeline, the first start of a cluster takes about 1.5 times as long.
"""

import contextlib
import inspect
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any

from numba.core import codegen, compiler, registry, typed_passes, types, untyped_passes
from numba.core.compiler_lock import global_compiler_lock

from pubsub_cluster.system.memory import collection_paused
from pubsub_cluster.workers.compilation.progress import CompileProgress
from pubsub_cluster.workers.kernels import _cache

KERNELS: list[Kernel] = []
"""Every kernel that has been imported."""

_PROGRESS = CompileProgress(_cache.STORE)
_MAY_COMPILE = ContextVar("may_compile", default=True)


class _NotCachedError(Exception):
    pass


def runs_from_cache(run: Callable[[], None]) -> bool:
    """Call a function, but stop it and return False at the first kernel that would have to be compiled."""
    token = _MAY_COMPILE.set(False)
    try:
        run()
    except _NotCachedError:
        return False
    finally:
        _MAY_COMPILE.reset(token)
    return True


@contextlib.contextmanager
def progress_hidden() -> Iterator[None]:
    """Print nothing about the kernels that any thread compiles meanwhile."""
    _PROGRESS.is_hidden = True
    try:
        yield
    finally:
        _PROGRESS.is_hidden = False


def loaded_count() -> int:
    """Return how many kernels this process has loaded or compiled, counting each signature."""
    return sum(len(kernel.overloads) for kernel in KERNELS)


def target_cpu() -> str:
    """Return LLVM's name of the processor that kernels are compiled for."""
    return str(registry.cpu_target.target_context.codegen().magic_tuple()[1])


class _HelperLibrary(codegen.JITCodeLibrary):
    """LLVM IR that is linked into kernels and never run by itself."""

    def _optimize_final_module(self) -> None:
        pass

    def _finalize_final_module(self) -> None:
        self._finalized = True


class _KernelCompiler(compiler.Compiler):
    def define_pipelines(self) -> Any:
        (pipeline,) = super().define_pipelines()
        needless: list[Any] = [typed_passes.NopythonRewrites]  # fuses array expressions, which allocate
        if not any(map(inspect.iscode, self.state.func_id.code.co_consts)):
            needless.append(untyped_passes.InlineClosureLikes)
        pipeline.passes = [(step, text) for step, text in pipeline.passes if step not in needless]
        pipeline.finalize()
        return [pipeline]


class _HelperCompiler(_KernelCompiler):
    def compile_extra(self, func: Any) -> Any:
        context = self.state.targetctx
        self.state.library = _HelperLibrary(context.codegen(), func.__qualname__)
        self.state.flags.no_compile = True
        result = super().compile_extra(func)
        key = object()  # callers find a function by its entry point, and a helper has none
        context.insert_user_function(key, result.fndesc, [result.library])
        return result._replace(entry_point=key)


class Helper(registry.CPUDispatcher):
    """A function that only kernels call."""

    def __init__(self, function: Callable[..., Any], options: dict[str, Any]) -> None:
        options = {**options, "no_cpython_wrapper": True}
        super().__init__(function, targetoptions=options, pipeline_class=_HelperCompiler)

    def get_call_template(self, args: Any, kws: Any) -> Any:
        """Type a call without specialising on constants; LLVM propagates them when it inlines."""
        plain = {name: types.unliteral(argument) for name, argument in dict(kws).items()}
        return super().get_call_template(tuple(map(types.unliteral, args)), plain)

    def add_overload(self, cres: Any) -> None:
        """Register a compile result for kernels, but not for calls from Python."""
        self.overloads[tuple(cres.signature.args)] = cres

    def __call__(self, *arguments: Any, **keywords: Any) -> None:
        """Refuse a call from Python, for which there is no machine code."""
        raise TypeError(f"only kernels can call {self.py_func.__qualname__}")


class Kernel(registry.CPUDispatcher):
    """A function that Python calls. One process compiles it while the others wait and load the result."""

    def __init__(self, function: Callable[..., Any], options: dict[str, Any]) -> None:
        self._helper = Helper(function, options)
        super().__init__(function, targetoptions=dict(options), pipeline_class=_KernelCompiler)
        self._cache: _cache.KernelCache = _cache.KernelCache(function, options)
        KERNELS.append(self)

    @property
    def _numba_type_(self) -> Any:
        """Let other kernels call this one as a helper: they need neither its wrapper nor its machine code."""
        return self._helper._numba_type_

    def cache_files(self) -> list[str]:
        """Return the cache's file name for each signature that this process has used."""
        return [self._cache.file_name(signature, self.targetctx) for signature in self.overloads]

    def compile(self, sig: Any) -> Any:
        """Load or compile the code for some argument types and return its entry point."""
        if sig in self.overloads:
            return self.overloads[sig].entry_point
        with global_compiler_lock:
            name = self._cache.file_name(sig, self.targetctx)
            if _cache.STORE.read(name) is not None:
                return super().compile(sig)
            if not _MAY_COMPILE.get():
                raise _NotCachedError
            _PROGRESS.missing()
            with _cache.STORE.lock(name), collection_paused():
                if _cache.STORE.read(name) is None:
                    _PROGRESS.compiling(self.py_func.__name__)
                return super().compile(sig)
