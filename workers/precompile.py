"""Fills the cache with every kernel that the product calls, by running each on a tiny input."""

import hashlib
import os
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.system.compilers import Compilers, free_cores
from pubsub_cluster.system.entry_points import engine_plugin
from pubsub_cluster.workers.calibration.measure import measure_steps
from pubsub_cluster.workers.chains.ladder import warm_up_ladder
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, cache_roots
from pubsub_cluster.workers.events.line_projector import LineProjector
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.kernels._jit import compile_cooperatively
from pubsub_cluster.workers.kernels.alerts import warm_up_sweep
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION, MatchEngine
from pubsub_cluster.workers.matching.ids import RowIds
from pubsub_cluster.workers.matching.visibility import Visibility
from pubsub_cluster.workers.matching.warm_up import one_event_payloads
from pubsub_cluster.workers.results import ResultWriter
from pubsub_cluster.workers.shared_scan import warm_up_shared_scan

_IMPORTED_KERNELS = [one for one in _compiler.KERNELS if ".workers." in one.py_func.__module__]


class Precompiled(NamedTuple):
    """The cache's folder, its target processor, the files of all kernels, and how many were compiled now."""

    folder: Path
    cpu: str
    files: list[str]
    compiled: int


def precompile(matchers: Iterable[str] = ()) -> Precompiled:
    """Compile the kernels of workers, the tuner, `Engine` and ``match``, and those of the named matchers.

    Child processes share the work if there are free cores.

    Raises
    ------
    StartError
        The kernels cannot be stored, or not in the folder that the environment names.
    """
    folder, preferred = _cache.STORE.writable, next(iter(cache_roots()), None)
    if folder is None or (os.environ.get(CACHE_VARIABLE) and folder.parent != preferred):
        raise StartError(
            "the kernel cache cannot be written, or other users can write to it",
            seen=str(preferred),
            remedy=f"Set {CACHE_VARIABLE} to a folder that only you can write to.",
        )
    matchers, stored_before = list(matchers), _stored_files(folder)
    if not _compiler.runs_from_cache(partial(run_all_kernels, matchers)):
        with closing(Compilers(free_cores(busy_count=1), matchers)):
            run_all_kernels(matchers)
    files = _used_files()
    if not files:
        raise StartError("compilation is switched off", remedy="Unset NUMBA_DISABLE_JIT.")
    if missing := [name for name in files if _cache.STORE.read(name) is None]:
        raise StartError(
            "compiled kernels could not be stored",
            seen=f"{len(missing)} of {len(files)} are missing from {folder}",
            remedy=f"Free some disk space, or set {CACHE_VARIABLE} to another folder.",
        )
    for run in run_matching_kernels, run_line_kernels:
        are_cached(run)  # for when the cache is read-only
    compiled = sum(name in files for name, _ in _stored_files(folder) - stored_before)
    return Precompiled(folder, _compiler.target_cpu(), files, compiled)


def are_cached(run: Callable[[], None]) -> bool:
    """Return whether the cache has all the kernels of a function of this module.

    Finding that out loads them, which takes 0.2 s, so the answer is stored with the names of their files.
    """
    any_signature = sorted(kernel._cache.file_name((), kernel.targetctx) for kernel in _IMPORTED_KERNELS)
    name = f"{run.__name__}-{hashlib.sha256(repr(any_signature).encode()).hexdigest()[:24]}.txt"
    if (listed := _cache.STORE.read(name)) and all(map(_cache.STORE.read, listed.decode().split())):
        return True
    if is_cached := _compiler.runs_from_cache(run):
        _cache.STORE.write(name, " ".join(_used_files()).encode())
    return is_cached


def _used_files() -> list[str]:
    return sorted(name for kernel in _compiler.KERNELS for name in kernel.cache_files())


def _stored_files(folder: Path) -> set[tuple[str, int]]:
    """Return each file's name and inode, which changes when a damaged file is replaced."""
    return {(entry.name, entry.inode()) for entry in os.scandir(folder)}


def run_matching_kernels() -> None:
    """Compile or load the kernels that `Engine` and `SharedIndex` call."""
    compile_cooperatively(_engine_parts() | {"single": _match_one})


def run_all_kernels(matchers: Iterable[str]) -> None:
    """Compile or load every kernel of the product, and those of the named matchers."""
    parts = _engine_parts() | {f"engine-{name}": partial(_run_matcher, name) for name in matchers}
    parts |= {
        "calibration": _calibrate,
        "results": _write_results,
        "ladder": warm_up_ladder,
        "sweep": warm_up_sweep,
        "single": _match_one,
        "lines": run_line_kernels,
    }
    compile_cooperatively(parts)


def _engine_parts() -> dict[str, Callable[[], None]]:
    return MatchEngine(CatalogueReader.of(CatalogueWriter.in_memory(1))).warm_up_parts()


def _match_one() -> None:
    writer = CatalogueWriter.in_memory(1)
    catalogue = CatalogueReader.of(writer)
    Visibility(catalogue).warm_up()
    engine, payload = MatchEngine(catalogue), one_event_payloads()[0]
    event = engine.read(payload.header, payload.buffers, writer.counts())
    RowIds(catalogue).of(engine.single_event_matcher(EMPTY_GENERATION).match(event, writer.counts(), 0, 0))


def _write_results() -> None:
    ResultWriter(CatalogueReader.of(CatalogueWriter.in_memory(1))).warm_up()


def _calibrate() -> None:
    measure_steps(scale=0.01)


def run_line_kernels() -> None:
    """Compile or load the kernels that scan lines for several readers, as ``match`` does for Sigma rules."""
    warm_up_shared_scan()
    LineProjector(["a"], ["a"], [], lambda _: SimpleNamespace(fields=("a",))).project([b'{"a":"text"}'])


def _run_matcher(name: str) -> None:
    engine_plugin().MatcherEngine(CatalogueReader.of(CatalogueWriter.in_memory(1)), name=name).warm_up()
