"""A catalogue and its layouts as files that matching processes can memory-map and share.

    DIR/current.json                            the active generation
    DIR/generation-000001/manifest.json         schema, parts and build information
    DIR/generation-000001/part-00000.packed     the live rows of one part, and their layout
    DIR/generation-000001/changes-00000.packed  the subscriptions as originally written
    DIR/generation-000001/refused/              rejected rows and their errors

Each part is self-contained, and a catalogue that fits on one host has one part. Matching needs only the
parts. The changes are there for a cluster that imports the folder (`coordinator.maintenance.layout_import`),
and for recompiling a part that has another release's format. Damaged files are refused
(`storage.packed_file`).

Writing ``current.json`` activates a generation, so readers never see an unfinished one. The last few
generations are kept, and so is any generation that a reader holds (`storage.holds`).
"""

import itertools
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.language.readings import NAME_ERRORS
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.paths import make_directory, sync_directory
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, CatalogueCounts
from pubsub_cluster.shm.index.layout import LayoutView, empty_layout
from pubsub_cluster.shm.segments.column_plan import layout_version
from pubsub_cluster.storage.change_groups import Change, read_groups, write_groups
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.holds import remove_unless_held
from pubsub_cluster.storage.packed_file import (
    CONTENT_VERSIONS,
    PackedFile,
    PackedWriter,
    opened,
    write_atomically,
)
from pubsub_cluster.storage.recompile import recompile

FOLDER_FORMAT = 1
PART_KIND, CHANGES_KIND = "layout", "changes"
CURRENT_FILE, MANIFEST_FILE = "current.json", "manifest.json"
GENERATIONS_KEPT = 3
_OPTIONAL = "prepared"
"""This column is a cache, which other releases ignore. So it is no part of the format."""
_CATALOGUE, _LAYOUT = "catalogue.", "layout."
_CATALOGUE_COLUMNS = [name for name in CatalogueColumns._fields if name != "removed_version"]


class PartInfo(NamedTuple):
    """The manifest entry of a part.

    Attributes
    ----------
    file : str
        Name within the generation's folder.
    subscriptions : int
    size_bytes : int
        Of the file.
    """

    file: str
    subscriptions: int
    size_bytes: int


class ChangesInfo(NamedTuple):
    """The manifest entry of a change file.

    Attributes
    ----------
    file : str
    subscriptions : int
    size_bytes : int
    """

    file: str
    subscriptions: int
    size_bytes: int


class LayoutGeneration(NamedTuple):
    """One generation of a folder.

    Attributes
    ----------
    folder : Path
        Its own folder.
    generation : int
    schema : Schema
    parts : tuple of PartInfo
    facts : dict
        Additional build information.
    changes : tuple of ChangesInfo
        In version order; empty if the folder supports matching only.
    origin : str or None
        Path or URI of the generation's folder, if `folder` is only a local copy.
    """

    folder: Path
    generation: int
    schema: Schema
    parts: tuple[PartInfo, ...]
    facts: dict[str, Any]
    changes: tuple[ChangesInfo, ...] = ()
    origin: str | None = None

    @property
    def location(self) -> str:
        """Path or URI at which the generation is stored."""
        return self.origin or str(self.folder)

    @property
    def paths(self) -> list[Path]:
        """Paths of the parts."""
        return [self.folder / part.file for part in self.parts]

    @property
    def size_bytes(self) -> int:
        """Bytes of all parts."""
        return sum(part.size_bytes for part in self.parts)

    @property
    def subscriptions(self) -> int:
        """Live subscriptions in all parts."""
        return sum(part.subscriptions for part in self.parts)


class MappedPart(NamedTuple):
    """A part, mapped; its arrays keep the map alive.

    Attributes
    ----------
    catalogue : CatalogueReader
    layout : LayoutView or None
        None if the stored index is in another release's format; build one from `catalogue`.
    """

    catalogue: CatalogueReader
    layout: LayoutView | None


class MappedChanges(NamedTuple):
    """A file of changes, mapped.

    Attributes
    ----------
    groups : iterator of (bytes, list of Change)
        As in a change log.
    handle : uint64[n]
        Of each change.
    details : Details
    """

    groups: Iterator[tuple[bytes, list[Change]]]
    handle: U8
    details: Details


def write_part(
    path: Path,
    catalogue: PackedCatalogue,
    layout: LayoutView,
    further_columns: Mapping[str, Any] | None = None,
) -> PartInfo:
    """Write a part; complete when this returns, absent when it raises.

    Parameters
    ----------
    path : Path
    catalogue : PackedCatalogue
    layout : LayoutView
        Of exactly these rows, as `CatalogueReader.over` reads them.

    Raises
    ------
    OSError
        The file cannot be written.
    """
    with PackedWriter(path, PART_KIND) as file:
        add_part(file, catalogue, layout)
        for name, column in (further_columns or {}).items():
            file.add(name, column)
        size_bytes = file.finish({"counts": list(catalogue.counts), "versions": part_versions()})
    return PartInfo(path.name, catalogue.counts.rows, size_bytes)


def add_part(file: PackedWriter, catalogue: PackedCatalogue, layout: LayoutView) -> None:
    """Append the columns of a catalogue and its layout to a file."""
    for name in _CATALOGUE_COLUMNS:
        file.add(_CATALOGUE + name, catalogue.columns[name])
    for name, column in layout._asdict().items():
        file.add(_LAYOUT + name, column)


def catalogue_in(file: PackedFile, counts: list[int]) -> PackedCatalogue:
    """Return the catalogue of `add_part`, mapped; raises `StoreError`."""
    return PackedCatalogue(CatalogueCounts(*counts), _columns(file, _CATALOGUE, _CATALOGUE_COLUMNS))


def layout_in(file: PackedFile) -> LayoutView:
    """Return the layout of `add_part`, mapped; raises `StoreError`."""
    absent = set() if file.has_column(_LAYOUT + _OPTIONAL) else {_OPTIONAL}
    return empty_layout()._replace(**_columns(file, _LAYOUT, set(LayoutView._fields) - absent))


def map_part(path: Path) -> MappedPart:
    """Map a part after checking every byte of it.

    Raises
    ------
    StoreError
        Missing, damaged, or of another format and without change files.
    """
    if not is_current(path):
        generation = _open_generation(path.parent)
        return MappedPart(CatalogueReader.over(recompile_part(generation, path)), None)
    with opened(path, PART_KIND) as file:
        packed = catalogue_in(file, file.facts["counts"])
        return MappedPart(CatalogueReader.over(packed), layout_in(file))


def write_changes(path: Path, groups: Iterable[list[Change]], handle: U8, details: Details) -> ChangesInfo:
    """Write the changes that make subscriptions; parameters as in `MappedChanges`."""
    with PackedWriter(path, CHANGES_KIND) as file:
        write_groups(file, groups)
        file.add("handle", handle)
        details.write(file)
        size_bytes = file.finish({"subscriptions": len(handle)})
    return ChangesInfo(path.name, len(handle), size_bytes)


def map_changes(path: Path) -> MappedChanges:
    """Map a change file; a damaged group raises `StoreError` when it is iterated."""
    with opened(path, CHANGES_KIND) as file:
        return MappedChanges(read_groups(file), file.column("handle"), Details.read(file))


def part_tests_any_attribute(path: Path) -> bool:
    """Return whether a part has an ``ANY ATTRIBUTE`` predicate; raises as `map_part`."""
    if not is_current(path):
        return bool((map_part(path).catalogue.columns.predicate_attribute < 0).any())
    with opened(path, PART_KIND) as file:
        return bool((file.column(_CATALOGUE + "predicate_attribute") < 0).any())


def part_attributes(path: Path) -> list[str]:
    """Return the attribute names that a part uses, without reading the whole file.

    Raises
    ------
    StoreError
        As `map_part`.
    """
    if not is_current(path):
        catalogue = map_part(path).catalogue
        return list(map(catalogue.attribute_name, range(catalogue.capacity.attributes)))
    with opened(path, PART_KIND) as file:
        start, size, heap = (
            file.column(_CATALOGUE + name) for name in ("attribute_name_start", "attribute_name_size", "heap")
        )
        bounds = zip(start.tolist(), size.tolist(), strict=True)
        return [heap[first : first + length].tobytes().decode(errors=NAME_ERRORS) for first, length in bounds]


def is_current(path: Path) -> bool:
    """Return whether this release can map a part as it is; raises `StoreError`."""
    with opened(path, PART_KIND) as file:
        return file.facts["versions"] == list(part_versions()) and not file.is_outdated


def changes_of_part(generation: LayoutGeneration, path: Path) -> list[Path]:
    """Return the change files of a part. Both kinds of file divide the same sequence of subscriptions."""
    idx = generation.paths.index(path)
    first = sum(part.subscriptions for part in generation.parts[:idx])
    count = generation.parts[idx].subscriptions
    ends = itertools.accumulate(one.subscriptions for one in generation.changes)
    own = [one for one, end in zip(generation.changes, ends, strict=True) if first < end <= first + count]
    if sum(one.subscriptions for one in own) != count:
        raise StoreError(
            f"the layout file {path.name} is of another version, with no change files to upgrade from",
            seen=generation.location,
            remedy="Build it again with this version: pubsub-cluster pipeline build",
        )
    return [generation.folder / one.file for one in own]


def recompile_part(generation: LayoutGeneration, path: Path) -> PackedCatalogue:
    """Return a part's catalogue in this release's format, with the same handles."""
    files = list(map(map_changes, changes_of_part(generation, path)))
    groups = (changes for file in files for _, changes in file.groups)
    return recompile(groups, sum(len(file.handle) for file in files), generation.schema)


def _columns(file: PackedFile, prefix: str, names: Any) -> dict[str, Any]:
    return {name: file.column(prefix + name) for name in names}


def part_versions() -> list[int]:
    """Return the format of the parts that this release writes."""
    return [layout_version("catalogue"), layout_version("layout", without=_OPTIONAL)]


def compiled_format() -> list[int]:
    """Return what two releases must have in common for one to write the other's rows into a part."""
    return [CONTENT_VERSIONS[PART_KIND], layout_version("catalogue")]


def generation_name(generation: int) -> str:
    """Return the name of a generation's folder."""
    return f"generation-{generation:06d}"


def generation_numbers(names: Iterable[str]) -> list[int]:
    """Return the generations among the entries of a layout folder, oldest first."""
    return sorted(int(found[1]) for name in names if (found := re.fullmatch(r"generation-(\d+)", name)))


def outdated_generations(names: Iterable[str], active: int) -> list[str]:
    """Return the entries of a layout folder that are too old to keep."""
    numbers = [number for number in generation_numbers(names) if number <= active]
    return list(map(generation_name, numbers[:-GENERATIONS_KEPT]))


def begin_generation(root: Path) -> tuple[int, Path]:
    """Make the folder of the next generation; return its number and path."""
    make_directory(root)
    generation = max(generation_numbers(os.listdir(root)), default=0) + 1
    folder = root / generation_name(generation)
    folder.mkdir()
    sync_directory(root)
    return generation, folder


def publish_generation(root: Path, made: LayoutGeneration) -> None:
    """Activate a complete generation and delete all but the last few."""
    for name, body in commit_files(made).items():
        write_json(root / name, body)
    for name in outdated_generations(os.listdir(root), made.generation):
        remove_unless_held(root / name / MANIFEST_FILE)


def commit_files(made: LayoutGeneration) -> dict[str, dict[str, Any]]:
    """Return the JSON files that activate a generation, by relative path and in the order of writing."""
    body = {
        "format": FOLDER_FORMAT,
        "generation": made.generation,
        "schema": made.schema.to_json(),
        "parts": [part._asdict() for part in made.parts],
        "changes": [one._asdict() for one in made.changes],
        "facts": made.facts,
    }
    return {
        f"{generation_name(made.generation)}/{MANIFEST_FILE}": body,
        CURRENT_FILE: {"format": FOLDER_FORMAT, "generation": made.generation},
    }


def write_json(path: Path, body: dict[str, Any]) -> None:
    """Write a small JSON file; it is durable and complete when this returns, and replaces what was there."""
    write_atomically(path, orjson.dumps(body, option=orjson.OPT_INDENT_2), 0o666)


def open_folder(root: Path, generation: int | None = None) -> LayoutGeneration:
    """Read the manifest of a generation.

    Parameters
    ----------
    root : Path
    generation : int, optional
        Defaults to the active generation.

    Raises
    ------
    StoreError
        There is no such folder or generation, or it is of another version.
    """
    if generation is None:
        generation = _read(root / CURRENT_FILE)["generation"]
    return _open_generation(root / generation_name(generation))


def _open_generation(folder: Path) -> LayoutGeneration:
    body = _read(folder / MANIFEST_FILE)
    return LayoutGeneration(
        folder,
        body["generation"],
        Schema.from_json(body["schema"]),
        tuple(PartInfo(**part) for part in body["parts"]),
        body["facts"],
        tuple(ChangesInfo(**one) for one in body.get("changes", ())),
    )


def _read(path: Path) -> dict[str, Any]:
    return checked_json(str(path), lambda: orjson.loads(path.read_bytes()))


def checked_json(path: str, load: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    """Load a JSON file of a layout folder and check its format; raises `StoreError`."""
    remedy = "Build it: pubsub-cluster pipeline build"
    try:
        body = load()
    except OSError as error:
        raise StoreError(
            "the path is not a layout folder, or the generation no longer exists",
            seen=f"{path}: {error.strerror or 'not found'}",
            remedy=remedy,
        ) from None
    except ValueError as error:
        raise StoreError("the layout folder is damaged", seen=f"{path}: {error}", remedy=remedy) from None
    if body.get("format") != FOLDER_FORMAT:
        raise StoreError(
            "the layout folder was written by another version",
            seen=body.get("format"),
            limit=FOLDER_FORMAT,
            remedy=remedy,
            path=path,
        )
    return body
