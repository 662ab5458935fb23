"""Merges the layers of a stream's rules in the background, so that they stay few."""

from __future__ import annotations

import dataclasses
import threading
import time
from collections.abc import Sequence

from pubsub_cluster.pipeline.rules import layer_store
from pubsub_cluster.pipeline.rules.layer_store import Layer, LayerStore, new_name
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.spark.features import is_connect

SIZE_RATIO = 16
"""A layer is merged with the newer ones unless it is this many times as large as they are."""
RETRY_S = 60.0


class _Merge(threading.Thread):
    """The thread's name is also that of the new layer, and of its group of jobs."""

    def __init__(self, store: LayerStore, layers: Sequence[Layer], is_delta: bool) -> None:
        super().__init__(name=new_name(), daemon=True)
        self._store, self.layers, self._is_delta = store, list(layers), is_delta
        self.outcome: Layer | str = "it was interrupted"

    def run(self) -> None:
        try:
            if not is_connect(self._store.spark):
                self._store.spark.sparkContext.setJobGroup(
                    self.name, "merging the layers of a stream's rules"
                )
            self.outcome = self._store.merged(self.name, self.layers, self._is_delta)
        except Exception as error:  # the layers still work as they are
            self.outcome = root_cause(error)

    def cancel(self) -> None:
        while self.is_alive() and not is_connect(self._store.spark):
            self._store.spark.sparkContext.cancelJobGroup(self.name)
            self.join(0.2)


class Merges:
    """The running merges of one stream. Small layers go on being merged while a base is built."""

    def __init__(self) -> None:
        self._running: list[_Merge] = []
        self._retry_s = 0.0

    @property
    def names(self) -> set[str]:
        """The layers that are being read or written."""
        return {name for one in self._running for name in (one.name, *[layer.name for layer in one.layers])}

    def fixed_count(self, layers: Sequence[Layer]) -> int:
        """Return how many of the oldest layers must stay as they are."""
        return max((at + 1 for at, one in enumerate(layers) if one.name in self.names), default=0)

    def start(
        self, store: LayerStore, layers: Sequence[Layer], must_wait: bool, takes_all: bool = False
    ) -> None:
        """Begin a merge if one is due. With `must_wait`, return only when all have ended."""
        takes_all &= not self._running
        closed = layers if takes_all or layers[-1].size >= layer_store.OPEN_ROWS_MAX else layers[:-1]
        for at in (
            range(self.fixed_count(layers), len(closed) - 1) if time.monotonic() >= self._retry_s else ()
        ):
            if takes_all or closed[at].size <= SIZE_RATIO * sum(one.size for one in closed[at + 1 :]):
                own = dataclasses.replace(store, findings=[])
                if not (must_wait or is_connect(store.spark)):  # Spark would give an earlier job all cores
                    own.task_count_max = max(store.spark.sparkContext.defaultParallelism // 2, 1)
                self._running.append(_Merge(own, closed[at:], is_delta=at > 0))
                self._running[-1].start()
                break
        for one in self._running if must_wait else ():
            one.join()

    def finish(self, layers: Sequence[Layer], notes: list[str]) -> list[Layer]:
        """Return the layers after the merges that have ended, and note their failures."""
        layers = list(layers)
        for one in [one for one in self._running if not one.is_alive()]:
            self._running.remove(one)
            if isinstance(one.outcome, str):
                notes.append(
                    f"changed rules were not merged into the index, so matching is slower: {one.outcome}"
                )
                self._retry_s = time.monotonic() + RETRY_S
            elif one.layers[0] in layers:  # or all rules were built again meanwhile
                at = layers.index(one.layers[0])
                layers[at : at + len(one.layers)] = [one.outcome]
        return layers

    def cancel(self) -> None:
        """End all merges."""
        for one in self._running:
            one.cancel()
