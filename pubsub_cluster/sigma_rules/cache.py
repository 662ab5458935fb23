"""Keeps translated rules on disk, because parsing thousands of them takes longer than matching a small log.

An entry is named by a digest of all that it depends on: rule files, options, pySigma and this package's code.
"""

import contextlib
import dataclasses
import hashlib
import json
import os
import sys
from collections.abc import Sequence
from importlib import metadata
from pathlib import Path
from typing import Any

from pubsub_cluster import language
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.sigma_rules.documents import rule_files
from pubsub_cluster.sigma_rules.logsources import LogSource, LogSources
from pubsub_cluster.sigma_rules.rules import Rule, RuleSet, Unloaded, load_rules
from pubsub_cluster.workers.compilation.store import KernelStore, cache_roots

RULES_MIN = 50
"""Fewer rules are parsed quickly, and are probably being edited."""
ENTRIES_MAX = 16
_OPERATORS = {operator.value: operator for operator in Operator}


def cached_rules(
    paths: Sequence[Path], logsources: LogSources, limits: Limits, pipelines: Sequence[Path] = ()
) -> RuleSet:
    """Return the rules for matching in this process, as `load_rules` does."""
    store = KernelStore(cache_roots(), "rules")
    name = _entry_name(paths, pipelines, (logsources, limits))
    if name is not None and (content := store.read(name)) is not None:
        return _decoded(content)
    found = load_rules(paths, logsources, limits, pipelines=pipelines, computed_fields=True)
    is_large = len(found.rules) + len(found.not_applicable) >= RULES_MIN
    # A file may have been edited while it was parsed.
    if name and is_large and store.writable and name == _entry_name(paths, pipelines, (logsources, limits)):
        store.write(name, _encoded(found))
        with contextlib.suppress(OSError):
            for old in sorted(store.writable.iterdir(), key=lambda path: -path.stat().st_mtime)[ENTRIES_MAX:]:
                old.unlink()
    return found


def _entry_name(paths: Sequence[Path], pipelines: Sequence[Path], options: object) -> str | None:
    """Return None if an input is a pipe, or a pipeline is allowed to read further sources."""
    if pipelines and any(name.startswith("PYSIGMA_ALLOW") for name in os.environ):
        return None
    digest = hashlib.sha256(
        ascii((options, len(pipelines), metadata.version("pysigma"), sys.version)).encode()
    )
    code = [file for module in (__file__, language.__file__) for file in Path(module).parent.rglob("*.py")]
    for path in (*sorted(code), *pipelines, *(file for each in paths for file in rule_files(each))):
        if not path.is_file():
            return None
        with path.open("rb") as file:
            digest.update(bytes(path) + hashlib.file_digest(file, "sha256").digest())
    return f"{digest.hexdigest()[:32]}.rules"


def _encoded(found: RuleSet) -> bytes:
    def plain(node: Any) -> Any:
        if isinstance(node, Atom):  # translated rules use no other part of an atom
            return [node.attribute, node.operator.value, node.value, node.ignore_case, node.other]
        if isinstance(node, Not):
            return [node.child]
        if isinstance(node, And | Or):
            return [isinstance(node, And), node.children]
        return {field.name: getattr(node, field.name) for field in dataclasses.fields(node)}

    return json.dumps(found, default=plain, separators=(",", ":")).encode()


def _decoded(content: bytes) -> RuleSet:
    body = json.loads(content)
    for entry in (*body["rules"], *body["refused"], *body["not_applicable"]):
        entry["logsource"] = LogSource(**entry["logsource"])
    for entry in body["rules"]:
        entry.update(tags=tuple(entry["tags"]), expression=_expression(entry["expression"]))
    return RuleSet(
        tuple(Rule(**entry) for entry in body["rules"]),
        tuple(Unloaded(**entry) for entry in body["refused"]),
        tuple(Unloaded(**entry) for entry in body["not_applicable"]),
        tuple(body["warnings"]),
    )


def _expression(node: list[Any]) -> Expression:
    if len(node) == 1:
        return Not(_expression(node[0]))
    if len(node) == 2:
        return (And if node[0] else Or)(tuple(map(_expression, node[1])))
    attribute, operator, value, ignore_case, other = node
    value = tuple(value) if type(value) is list else value
    return Atom(attribute, _OPERATORS[operator], value, ignore_case=ignore_case, other=other)
