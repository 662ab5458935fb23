"""Renames attributes of a nested event and keeps its objects and arrays."""

from collections.abc import Callable, Container, Iterator, Mapping
from typing import Any

Event = dict[str, Any]


def renamed_event(event: Event, parents: Container[str], rename: Callable[[Event], Event]) -> Event:
    """Apply `rename`, which takes a flat event, looking into the containers named in `parents`.

    A value stays in the innermost object that its new name is under, and so in its array element.
    """
    leaves = list(_leaves(event, parents))
    values = {name: name for name, value in leaves if value is not None}
    nulls = {name: name for name, _ in leaves if name not in values}  # a renamed value replaces these
    moves = {old: new for new, old in (rename(nulls) | rename(values)).items() if old != new}
    return _moved(event, "", parents, moves, []) if moves else event


def _leaves(event: Event, parents: Container[str]) -> Iterator[tuple[str, Any]]:
    members = list(event.items())
    for name, value in members:
        if name in parents and isinstance(value, dict):
            members += [(f"{name}.{key}", inner) for key, inner in value.items()]
        elif name in parents and isinstance(value, list):
            members += [(name, inner) for inner in value]
        else:
            yield name, value


def _moved(
    node: Any, prefix: str, parents: Container[str], moves: Mapping[str, str], leaving: list[tuple[str, Any]]
) -> Any:
    """Return a container after the moves, and add the values that belong outside it to `leaving`."""
    if isinstance(node, list):
        return [_moved(each, prefix, parents, moves, leaving) for each in node]
    if not isinstance(node, dict):
        return node
    kept: Event = {}
    moving: list[tuple[str, Any]] = []
    for key, value in node.items():
        name = prefix + key
        if name in moves and not (name in parents and isinstance(value, dict)):
            moving.append((moves[name], value))
        else:
            kept[key] = _moved(value, f"{name}.", parents, moves, moving) if name in parents else value
    arrived: dict[str, list[Any]] = {}
    for name, value in moving:
        if name.startswith(prefix):
            arrived.setdefault(name.removeprefix(prefix), []).append(value)
        else:
            leaving.append((name, value))
    for key, values in arrived.items():
        if kept.get(key) not in (None, {}):
            values.insert(0, kept[key])
        kept[key] = values[0] if len(values) == 1 else values
    return kept
