"""Finds the templates in a cloud assembly, the folder ``cdk.out`` that the AWS CDK writes."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import Any

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.readers.blocks import Note
from pubsub_cluster.readers.containers import Place
from pubsub_cluster.readers.source import Source

MANIFEST = "manifest.json"
TEMPLATE_ENDING = ".template.json"

_ASSET = re.compile(r"(^|/)(asset\.[0-9a-f]{32,}|cdk\.out/\.cache/)")
_STAGE = re.compile(r"(?:^|/)assembly-([^/]+)/$")
_VERSION = rb'\s*\{\s*"version"\s*:\s*"'
_OWN_FILES = {
    r"cdk\.out": _VERSION,
    r"manifest\.json": _VERSION + rb'\d[^"]*"\s*(\}|,\s*"(artifacts|missing|runtime|minimumCliVersion)")',
    r"tree\.json": _VERSION + b"tree-",
    r".*\.assets\.json": _VERSION + rb'\d[^"]*"\s*(\}|,\s*"(files|dockerImages)")',
    r".*\.metadata\.json": rb'\s*\{\s*("/|\})',
    r"validation-report\.json": _VERSION,
    r"(synth|read\.[\d.]+)\.lock": rb"\d*\s*\Z",
}


def is_own_file(source: Source) -> bool:
    """Return whether a file is one of those in which the CDK describes an assembly."""
    return any(
        re.fullmatch(name, source.name) and re.match(start, source.head) for name, start in _OWN_FILES.items()
    )


def is_asset(path: str) -> bool:
    """Return whether a path within an input leads to what a stack uploads, such as a function's code."""
    return _ASSET.search(path) is not None


def stage_prefix(folder: str, name: str) -> str:
    """Return the start of the ids in a template. The stages of an application have the same rules."""
    found = _STAGE.search(folder) if name.endswith(TEMPLATE_ENDING) else None
    return f"{found[1]}/" if found else ""


class Inventory:
    """Compares the templates that manifests and stacks refer to with the files that were found."""

    def __init__(self) -> None:
        self._found: set[PurePosixPath] = set()
        self._expected: dict[PurePosixPath, str] = {}  # with the name of the file that refers to it

    def add(self, place: Place) -> None:
        """Record that a file is there, and so is its folder, which may be a stage."""
        if place.name == MANIFEST or place.name.endswith(TEMPLATE_ENDING):
            folder = PurePosixPath(place.path).parent
            self._found |= {folder, folder / place.name}

    def expect(self, path: PurePosixPath, referrer: str = MANIFEST) -> None:
        """Record that a template or stage must be there."""
        self._expected.setdefault(path, referrer)

    def expect_listed(self, source: Source) -> None:
        """Expect the stacks and stages of a manifest. Raises `EventError`."""
        if source.name == MANIFEST and not source.is_named:
            for artifact in _members(MANIFEST, lambda: b"".join(source.stream.chunks()), "artifacts"):
                if name := _output_name(artifact):
                    self.expect(PurePosixPath(source.path).parent / name)

    def expect_nested(self, place: Place, template: dict[str, Any]) -> None:
        """Expect the nested stacks of a template, unless the user chose it by its name."""
        resources = template.get("Resources")
        for resource in resources.values() if isinstance(resources, dict) and not place.is_named else ():
            match resource:
                case {"Type": "AWS::CloudFormation::Stack", "Metadata": {"aws:asset:path": str(path)}}:
                    if path.endswith(TEMPLATE_ENDING) and not is_asset(path):
                        self.expect(PurePosixPath(place.path).parent / Path(path).name, place.name)

    def gaps(self) -> Iterator[Note]:
        """Yield a note on each missing file, once all inputs have been read."""
        for path, referrer in sorted(self._expected.items()):
            if path not in self._found:
                text = f"{path.name} is missing, although {referrer} lists it. Run `cdk synth` again."
                yield Note(str(path.parent), Incomplete(text))


def current_children(
    folder: Path, children: list[Path], on_note: Callable[[Note], None], inventory: Inventory
) -> list[Path]:
    """Return what to read of a folder: of an assembly, no assets and nothing that its manifest does not list.

    The CDK leaves the templates of stacks that the application no longer has. Raises `EventError`.
    """
    names = {each.name for each in children}
    if not names >= {MANIFEST, "cdk.out"} or not (folder / "cdk.out").is_file():
        return children
    listed, lists_nested = _listed(folder)
    for name in listed - names:
        inventory.expect(PurePosixPath(folder / name))
    kept = []
    for child in children:
        name = child.name
        if name.startswith("asset.") or name == ".cache":
            continue
        is_output = name.endswith(TEMPLATE_ENDING) or (name.startswith("assembly-") and child.is_dir())
        if is_output and name not in listed and (lists_nested or ".nested." not in name):
            on_note(Note(str(child), f"skipped: {MANIFEST} no longer lists it."))
        else:
            kept.append(child)
    return kept


def _listed(folder: Path) -> tuple[set[str], bool]:
    """Return the templates and stages of an assembly, and whether nested stacks would be among them."""
    names, has_assets = set[str](), False
    for artifact in _members(MANIFEST, (folder / MANIFEST).read_bytes, "artifacts"):
        if output := _output_name(artifact):
            names.add(output)
        match artifact:
            case {"type": "cdk:asset-manifest", "properties": {"file": str(name)}}:
                has_assets = True
                for asset in _members(name, (folder / Path(name).name).read_bytes, "files"):
                    match asset:
                        case {"source": {"path": str(path)}} if path.endswith(f".nested{TEMPLATE_ENDING}"):
                            names.add(path)
    return {Path(name).name for name in names}, has_assets


def _output_name(artifact: Any) -> str | None:
    match artifact:
        case {"properties": {"templateFile": str(name)} | {"directoryName": str(name)}}:
            return Path(name).name
    return None


def _members(name: str, read: Callable[[], bytes], key: str) -> list[Any]:
    try:
        return list(msgspec.json.decode(read()).get(key, {}).values())
    except (OSError, ValueError, msgspec.DecodeError, AttributeError, RecursionError) as error:
        raise EventError(
            f"the CDK's file {name} cannot be read", seen=str(error), remedy="Run `cdk synth` again."
        ) from None
