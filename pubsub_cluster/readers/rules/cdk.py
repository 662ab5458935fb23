"""Finds the templates in a cloud assembly, the folder ``cdk.out`` that the AWS CDK writes."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.readers.blocks import Note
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
_OWN_NAME = re.compile("|".join(_OWN_FILES))


def is_own_file(source: Source) -> bool:
    """Return whether a file is one of those in which the CDK describes an assembly."""
    return _OWN_NAME.fullmatch(source.name) is not None and any(
        re.fullmatch(name, source.name) and re.match(start, source.head) for name, start in _OWN_FILES.items()
    )


def is_asset(path: str) -> bool:
    """Return whether a path within an input leads to what a stack uploads, such as a function's code."""
    return _ASSET.search(path) is not None


def stage_prefix(folder: str, name: str) -> str:
    """Return the start of the ids in a template. The stages of an application have the same rules."""
    found = _STAGE.search(folder) if name.endswith(TEMPLATE_ENDING) else None
    return f"{found[1]}/" if found else ""


def current_children(folder: Path, children: list[Path], on_note: Callable[[Note], None]) -> list[Path]:
    """Return what to read of a folder: of an assembly, no assets and nothing that its manifest does not list.

    The CDK leaves the templates of stacks that the application no longer has. Raises `EventError`.
    """
    names = {each.name for each in children}
    if not names >= {MANIFEST, "cdk.out"} or not (folder / "cdk.out").is_file():
        return children
    listed, lists_nested = _listed(folder)
    for name in sorted(listed - names):
        text = f"{name} is missing, although {MANIFEST} lists it. Run `cdk synth` again."
        on_note(Note(str(folder), Incomplete(text)))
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
    for artifact in _members(folder / MANIFEST, "artifacts"):
        match artifact:
            case {"properties": {"templateFile": str(name)} | {"directoryName": str(name)}}:
                names.add(name)
            case {"type": "cdk:asset-manifest", "properties": {"file": str(name)}}:
                has_assets = True
                for asset in _members(folder / Path(name).name, "files"):
                    match asset:
                        case {"source": {"path": str(path)}} if path.endswith(f".nested{TEMPLATE_ENDING}"):
                            names.add(path)
    return {Path(name).name for name in names}, has_assets


def _members(path: Path, key: str) -> list[Any]:
    try:
        return list(msgspec.json.decode(path.read_bytes()).get(key, {}).values())
    except (OSError, ValueError, msgspec.DecodeError, AttributeError, RecursionError) as error:
        raise EventError(
            f"the CDK's file {path.name} cannot be read", seen=str(error), remedy="Run `cdk synth` again."
        ) from None
