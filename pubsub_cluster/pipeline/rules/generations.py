"""The generations of the rules that a stream builds itself, in a layout folder inside its checkpoint.

A generation has no parts. Its manifest names its layers, and the version of the source that they hold.
One of 0.3.0 or earlier has all rules in its own parts instead, and serves until the source has been read.
"""

import dataclasses
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.pipeline.building import generations
from pubsub_cluster.pipeline.layers import Layers, layers_of
from pubsub_cluster.pipeline.rules.changes import Form
from pubsub_cluster.pipeline.rules.layer_store import LAYOUT_DIR, Layer
from pubsub_cluster.pipeline.storage.files import Location, load_json, names_in, remove, syncer
from pubsub_cluster.pipeline.storage.layouts import open_generation, release
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR
from pubsub_cluster.storage.layout_folder import (
    CURRENT_FILE,
    MANIFEST_FILE,
    LayoutGeneration,
    generation_name,
    generation_numbers,
)

VERSION_FACT, LAYERS_FACT = "source_version", "layers"
READING = 3
"""Raise it when an unchanged source comes to mean other rules, so that resumed streams build them again."""
REPLACED_KEPT_S = 3_600


class Contents(NamedTuple):
    """What a generation consists of, and when its oldest layer was made; for `origin`, see `Layers`."""

    version: str = ""
    form: Form = Form(has_handles=False)
    layers: Sequence[Layer] = ()
    origin: str = ""
    based_at_s: float = 0.0


class Generations:
    """Keeps the layers that are in use open, since opening one takes longer for more rules."""

    def __init__(self, checkpoint: Location) -> None:
        self.root, self.folder = checkpoint / RECORDS_DIR / "rules", checkpoint / RECORDS_DIR / "layers"
        self._opened: dict[str, LayoutGeneration] = {}
        self._oldest = 0
        self._allow_mistakes: bool | None = None

    def exist(self) -> bool:
        """Return whether any rules have been stored."""
        return (self.root / CURRENT_FILE).is_file()

    def allow_mistakes(self) -> bool:
        """Return whether the stream began before mistyped rules were refused, and so may depend on some."""
        if self._allow_mistakes is None:
            self._allow_mistakes = self.exist() and open_generation(self.root).facts.get(
                "allow_mistakes", True
            )
        return self._allow_mistakes

    def contents(self) -> Contents:
        """Return those of the active generation; none if changes cannot be added to it."""
        if not self.exist():
            return Contents()
        facts = (active := open_generation(self.root)).facts
        reading, _, version = facts[VERSION_FACT].partition("-")
        if LAYERS_FACT not in facts or reading != str(READING):
            return Contents()
        form = Form(
            facts["has_handles"], active.schema, dataclasses.replace(DEFAULT_LIMITS, **facts["limits"])
        )
        layers = list(map(Layer._make, facts[LAYERS_FACT]))
        return Contents(version, form, layers, _origin(facts), facts.get("based_at_s", 0.0))

    def add(self, contents: Contents) -> None:
        """Activate a new generation, once its layers are durable."""
        for name in {one.name for one in contents.layers} - self._opened.keys():
            syncer(self.folder / name, self.folder.parent.parent)()
        (number, target), form = generations.begin(self.root), contents.form
        facts = {
            VERSION_FACT: f"{READING}-{contents.version}",
            LAYERS_FACT: list(map(list, contents.layers)),
            "has_handles": form.has_handles,
            "allow_mistakes": self.allow_mistakes(),
            "origin": contents.origin,
            "based_at_s": contents.based_at_s,
            "added_at_s": time.time(),
            "limits": dataclasses.asdict(form.limits),
        }
        generations.publish(self.root, LayoutGeneration(Path(str(target)), number, form.schema, (), facts))

    def drop_replaced(self, last_used: LayoutGeneration, busy: Collection[str]) -> None:
        """Delete the generations before that of a committed micro-batch: they may name an erased owner."""
        if (
            self._oldest == last_used.generation
            or time.time() - last_used.facts.get("added_at_s", 0) < REPLACED_KEPT_S
        ):
            return
        for number in generation_numbers(names_in(self.root)):
            if number < last_used.generation:
                remove(self.root / generation_name(number))
        self.prune(busy)
        self._oldest = last_used.generation

    def prune(self, busy: Collection[str]) -> None:
        """Delete the layers that no generation has, except the `busy` ones."""
        used = set(busy)
        with suppress(OSError, StoreError, ValueError):  # the next change tries again
            for name in map(generation_name, generation_numbers(names_in(self.root))):
                with suppress(FileNotFoundError):  # it was never completed
                    used.update(
                        one[0]
                        for one in load_json(self.root / name / MANIFEST_FILE)["facts"].get(LAYERS_FACT, ())
                    )
            for name in set(names_in(self.folder)) - used:
                if not (busy and name.startswith(".")):  # a merge may wait for executors to see this marker
                    remove(self.folder / name)

    def open(self, generation: LayoutGeneration) -> Layers:
        """Return a generation's rules; raises `StoreError`."""
        if LAYERS_FACT not in generation.facts:
            return layers_of(generation)
        self.close(kept=(names := [name for name, _ in generation.facts[LAYERS_FACT]]))
        self._opened = {
            name: self._opened.get(name) or open_generation(self.folder / name / LAYOUT_DIR) for name in names
        }
        facts = generation.facts
        return Layers(
            tuple(self._opened.values()), generation.generation, facts["has_handles"], _origin(facts)
        )

    def close(self, kept: Collection[str] = ()) -> None:
        """Let go of the open layers."""
        for name in self._opened.keys() - kept:
            release(self._opened.pop(name))


def _origin(facts: Mapping[str, Any]) -> str:
    """A manifest written by 0.4.0 has no origin. It is inferred: only a cluster's version has a space."""
    return str(facts.get("origin", "cluster" if " " in facts[VERSION_FACT] else ""))
