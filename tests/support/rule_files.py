"""Builds and reads exported rule files."""

import io
import json
from pathlib import Path
from typing import Any, NamedTuple

from pubsub_cluster.readers import BadLine, Note, SubscriptionReader
from tests.readers.reading import zipped


class Outcome(NamedTuple):
    items: dict[str, dict[str, Any]]
    errors: list[str]
    notes: list[str]


def read(given: Any, name: str = "rules", dialect: str | None = None) -> Outcome:
    if not isinstance(given, Path):
        given = io.BytesIO((given if isinstance(given, str) else json.dumps(given)).encode())
        given.name = name
    bad: list[BadLine] = []
    notes: list[Note] = []
    reader = SubscriptionReader(given, on_bad=bad.append, on_note=notes.append, dialect=dialect)
    items = {item.pop("id", number): item for _, number, item in reader.items()}
    return Outcome(items, [f"{each.file}: {each.error}" for each in bad], list(map(str, notes)))


def criteria(*patterns: str) -> dict[str, Any]:
    return {"FilterCriteria": {"Filters": [{"Pattern": each} for each in patterns]}}


def pattern_of(item: dict[str, Any]) -> Any:
    found = item["expr"]["filter"]
    return json.loads(found) if isinstance(found, str) else found


def resource(address: str, **values: Any) -> dict[str, Any]:
    return {"address": address, "mode": "managed", "type": address.split(".")[-2], "values": values}


def cloud_assembly() -> dict[str, bytes]:
    """Return the files of an application with a nested stack, two stages and a function."""
    rule = {"Type": "AWS::Events::Rule", "Properties": {"EventPattern": {"a": [1]}}}
    nested, asset = "ShopInner1A2B.nested.template.json", f"asset.{'0a' * 32}"

    def stack(name: str) -> dict[str, Any]:
        return {
            name: {
                "type": "aws:cloudformation:stack",
                "properties": {"templateFile": f"{name}.template.json"},
            }
        }

    artifacts = stack("Shop") | {
        "A": {"type": "cdk:asset-manifest", "properties": {"file": "Shop.assets.json"}}
    }
    files: dict[str, Any] = {
        "cdk.out": {"version": "36.0.0"},
        "manifest.json": {"version": "36.0.0", "artifacts": artifacts},
        "tree.json": {"version": "tree-0.1", "tree": {"id": "App"}},
        "Shop.assets.json": {"version": "36.0.0", "files": {"1": {"source": {"path": nested}}}},
        "Shop.metadata.json": {"/Shop/Orders": [{"type": "aws:cdk:logicalId", "data": "Orders"}]},
        "Shop.template.json": {"Resources": {"Orders": rule}},
        nested: {"Resources": {"Inner": rule}},
        f"{asset}/data/event.json": {"expr": "in_asset = 1"},
    }
    for stage in ("Test", "Prod"):
        folder = f"assembly-{stage}"
        artifacts[folder] = {"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}}
        files[f"{folder}/cdk.out"] = files["cdk.out"]
        files[f"{folder}/manifest.json"] = {"version": "36.0.0", "artifacts": stack(stage)}
        files[f"{folder}/{stage}.template.json"] = files["Shop.template.json"]
    encoded = {f"cdk.out/{name}": json.dumps(each, indent=1).encode() for name, each in files.items()}
    return encoded | {
        f"cdk.out/{asset}.zip": zipped({"index.txt": b"not a rule!", "a.xls": b"\xd0\xcf\x11\xe0"})
    }
