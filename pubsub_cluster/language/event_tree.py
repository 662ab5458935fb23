"""The structure of an event, for the predicates that flattened values cannot decide.

A node is a canonical value, a `Cell`, None, a list of nodes, or an object. Dotted keys are expanded, so an
object maps each key to a list of *members*: ``{"a.b": 1, "a": {"b": 2}}`` has two at ``a.b``.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property, partial
from typing import Any, TypeAlias

from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.documents import repair_key
from pubsub_cluster.language.expression import Path, Reference, full_name, relative
from pubsub_cluster.language.values import Value, is_null

Node: TypeAlias = "Value | Cell | list[Node] | dict[str, list[Node]] | None"


class Root(dict[str, list[Node]]):
    """The object of a whole event."""

    @cached_property
    def arrays(self) -> dict[Reference, list[Value]]:
        """The readings of its long arrays so far, so that each further rule need not visit the values."""
        return {}


class DocumentValues(dict[str, tuple[Value, ...]]):
    """The flattened values of a document or of one element, which can also give its tree."""

    build_tree: Callable[[], Node]

    @cached_property
    def tree(self) -> Node:
        """The root node."""
        return Root(tree) if isinstance(tree := self.build_tree(), dict) else tree


def tree_of(values: Mapping[str, tuple[Value, ...]]) -> Node:
    """Return the tree of an event. Without a document, as in a table row, the names give the structure."""
    if isinstance(values, DocumentValues):
        return values.tree
    return tree_of_document(dict(values), lambda _, value: value)


def with_tree(values: dict[str, tuple[Value, ...]]) -> DocumentValues:
    """Return an event whose tree is built only once."""
    if isinstance(values, DocumentValues):
        return values
    kept = DocumentValues(values)
    kept.build_tree = partial(tree_of, values)
    return kept


def tree_of_document(value: Any, canonical: Callable[[str, Any], Value], name: str | None = None) -> Node:
    """Return the tree of an accepted event; `canonical` converts a scalar, given its attribute."""
    if isinstance(value, Cell):
        return value
    if isinstance(value, list | tuple):
        return [tree_of_document(each, canonical, name) for each in value]
    if not isinstance(value, dict):
        return None if is_null(value) else canonical(str(name), value)
    node: dict[str, list[Node]] = {}
    members = {repair_key(key): member for key, member in value.items()}
    for key in sorted(members, key=len):  # an object comes before the dotted keys that extend it
        *parents, last = key.split(".")
        holder = node
        for parent in parents:
            holder = _object_among(holder.setdefault(parent, []))
        member = tree_of_document(members[key], canonical, key if name is None else f"{name}.{key}")
        holder.setdefault(last, []).append(member)
    return node


def members_at(root: Node, path: Path, scope: str | None) -> list[Node]:
    """Return the nodes at a path. A name looks into every element of an array; a position picks one."""
    check_deadline(CHECK_STEP)
    members = [root]
    for step in relative(path, scope):
        if isinstance(step, int):
            arrays = (each if isinstance(each, list) else [each] for each in members)
            members = [array[step] for array in arrays if step < len(array)]
            continue
        for key in step.split("."):
            objects = [each for each in flattened(members) if isinstance(each, dict)]
            members = [member for each in objects for member in each.get(key, ())]
    return members


def flattened(nodes: Iterable[Node]) -> Iterator[Node]:
    """Yield the nodes, with arrays replaced by their contents at any depth."""
    for node in nodes:
        if isinstance(node, list):
            yield from flattened(node)
        else:
            yield node


def values_at(root: Node, path: Path, scope: str | None) -> list[Value]:
    """Return the scalar values at a path, with the first reading of a cell."""
    nodes = (node[0] if isinstance(node, Cell) else node for node in flattened(members_at(root, path, scope)))
    return [node for node in nodes if isinstance(node, Value)]


def element_values(
    values: Mapping[str, tuple[Value, ...]], path: Path, scope: str | None
) -> Iterator[DocumentValues]:
    """Yield the values, by full name, of each element at a path. A null is not an element."""
    elements = (node for node in flattened(members_at(tree_of(values), path, scope)) if node is not None)
    return map(partial(_values_of, full_name(path, scope)), elements)


def _values_of(name: str, element: Node) -> DocumentValues:
    check_deadline(CHECK_STEP)
    found: dict[str, list[Value]] = {}
    pending = [(name, element)]
    for name, node in pending:
        if isinstance(node, dict):
            pending += [
                (f"{name}.{key}", each) for key, members in node.items() for each in flattened(members)
            ]
        elif isinstance(node, Value):
            found.setdefault(name, []).append(node)
    values = DocumentValues((name, tuple(each)) for name, each in found.items())
    if isinstance(element, Cell):
        values[name] = element
    values.tree = element
    return values


def _object_among(members: list[Node]) -> dict[str, list[Node]]:
    """Return the first object, adding one if there is none."""
    found = next((each for each in members if isinstance(each, dict)), None)
    if found is None:
        members.append(found := {})
    return found
