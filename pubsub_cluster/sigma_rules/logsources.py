"""The table of log sources: which events a rule looks at, and which field stands in for another.

The table is data: `logsources.toml` (Windows) and `logsources_other.toml` beside this module,
and files of the same form that a user adds.
"""

import difflib
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from importlib import resources
from pathlib import Path
from typing import Any, TypeAlias

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.expression import And, Atom, Constant, Expression, Operator, Or

Where: TypeAlias = Mapping[str, tuple[str | int, ...]]
"""Each field has one of its values. True stands for any value, and False for a missing field."""

_KEYS = {
    "logsource": frozenset({"product", "category", "service", "where", "any"}),
    "alias": frozenset({"field", "from", "where"}),
}


@dataclass(frozen=True, slots=True)
class LogSource:
    """A rule's log source; unspecified parts are None."""

    product: str | None = None
    category: str | None = None
    service: str | None = None

    @property
    def name(self) -> str:
        """The form that ``--logsource`` takes, such as ``linux/sshd``."""
        return "/".join(str(part) for part in (self.product, self.category, self.service) if part is not None)

    def is_part_of(self, name: str) -> bool:
        """Return whether events of the source `name` are of this one: ``linux`` for ``linux/sshd``."""
        return set(self.name.lower().split("/")) <= set(name.lower().split("/"))

    def __str__(self) -> str:
        said = {"product": self.product, "category": self.category, "service": self.service}
        return ", ".join(f"{name} {value}" for name, value in said.items() if value is not None)


@dataclass(frozen=True, slots=True)
class Alias:
    """On the events of `where`, a missing field `name` has the value of the field `source`."""

    name: str
    source: str
    where: Where


@dataclass(frozen=True, slots=True)
class LogSources:
    """Log source conditions and field aliases.

    Attributes
    ----------
    where : dict of LogSource to Where
        Which events a log source names.
    aliases : tuple of Alias
        Of several for one field, the first one that the event can give counts.
    alternatives : dict of LogSource to tuple of Where
        Further conditions, of which one must hold.
    undetectable : tuple of str
        Names of log sources whose events have no distinctive fields.
    assumed : tuple of str
        Names of log sources that every event is taken to be of.
    """

    where: Mapping[LogSource, Where]
    aliases: tuple[Alias, ...]
    alternatives: Mapping[LogSource, tuple[Where, ...]] = field(default_factory=dict)
    undetectable: tuple[str, ...] = ()
    assumed: tuple[str, ...] = ()

    def expression_of(self, source: LogSource) -> Expression | None:
        """Return the test that an event is of a log source; None where the table does not have it."""
        if any(map(source.is_part_of, self.assumed)):
            return And(())
        parts = [source]
        if source not in self.where and source.category is not None and source.service is not None:
            parts = [replace(source, service=None), replace(source, category=None)]
        tests: list[Expression] = []
        for part in parts:
            if part not in self.where:
                return None
            tests += where_tests(self.where[part])
            if choices := [_all_of(where_tests(each)) for each in self.alternatives.get(part, ())]:
                tests.append(Or(tuple(choices)))
        return _all_of(tests)

    def assuming(self, names: Iterable[str]) -> LogSources:
        """Return the table under which every event is of the named log sources."""
        return replace(self, assumed=tuple(names))

    def nearest_name(self, source: LogSource) -> str | None:
        """Return the known log source that an unknown one may be a misspelling of."""
        known = [*(each.name for each in self.where), *self.undetectable]
        return next(iter(difflib.get_close_matches(source.name.lower(), known, 1, 0.75)), None)

    def extended(self, path: Path) -> LogSources:
        """Return the table extended by a user's file, whose entries take precedence.

        Raises
        ------
        ExpressionError
            The file is not of this form.
        OSError
            It cannot be read.
        """
        return self._with(_read(path.read_bytes(), str(path)))

    def _with(self, own: LogSources) -> LogSources:
        return LogSources(
            {**self.where, **own.where},
            own.aliases + self.aliases,
            {**self.alternatives, **own.alternatives},
            self.undetectable + own.undetectable,
            self.assumed,
        )


@cache
def default_logsources() -> LogSources:
    """Return the built-in table."""
    windows, other = (
        _read(resources.files(__package__).joinpath(name).read_bytes(), name)
        for name in ("logsources.toml", "logsources_other.toml")
    )
    return other._with(windows)


def where_tests(where: Where) -> list[Expression]:
    """Return the conjuncts of a table's condition."""
    return [_one_of(name, values) for name, values in where.items()]


def number_atom(name: str, numbers: Iterable[int | float]) -> Atom:
    """Return the test that a field is one of some numbers, or one of their decimal texts."""
    members: dict[tuple[type, Constant], None] = {}
    for number in numbers:
        if isinstance(number, float) or INT64_MIN <= number <= INT64_MAX:
            members[type(number), number] = None
        else:
            members[float, float(number)] = None  # an equal value of an event can only be a float
        members[str, str(number)] = None
    return Atom(name, Operator.IN, tuple(value for _, value in members))


def text_atom(name: str, texts: Iterable[str]) -> Atom:
    """Return the test that a field is one of some texts, without regard to case."""
    members = tuple(dict.fromkeys(texts))
    if len(members) == 1:
        return Atom(name, Operator.EQ, members[0], ignore_case=True)
    return Atom(name, Operator.IN, members, ignore_case=True)


def _one_of(name: str, values: tuple[str | int, ...]) -> Expression:
    tests: list[Expression] = [
        Atom(name, Operator.EXISTS if value else Operator.NOT_EXISTS)
        for value in values
        if type(value) is bool
    ]
    if numbers := [value for value in values if type(value) is int]:
        tests.append(number_atom(name, numbers))
    if texts := [value for value in values if isinstance(value, str)]:
        tests.append(text_atom(name, texts))
    return tests[0] if len(tests) == 1 else Or(tuple(tests))


def _all_of(tests: list[Expression]) -> Expression:
    return tests[0] if len(tests) == 1 else And(tuple(tests))


# -- the file -----------------------------------------------------------------------------------------------


def _read(document: bytes, where: str) -> LogSources:
    try:
        body = tomllib.loads(document.decode())
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ExpressionError(f"{where} is not TOML: {error}") from None
    undetectable = body.pop("undetectable", [])
    if not isinstance(undetectable, list):
        raise ExpressionError(f"{where}: `undetectable` is not a list of names", seen=undetectable)
    unknown = sorted(body.keys() - _KEYS.keys())
    if unknown:
        raise ExpressionError(f"{where} has unknown tables", seen=unknown, limit=sorted(_KEYS))
    sources, alternatives = {}, {}
    for entry in _entries(body, "logsource", where):
        source = LogSource(entry.get("product"), entry.get("category"), entry.get("service"))
        sources[source] = _where(entry, where)
        alternatives[source] = tuple(_where({"where": each}, where) for each in entry.get("any", ()))
    aliases = tuple(
        Alias(entry["field"], entry["from"], _where(entry, where)) for entry in _entries(body, "alias", where)
    )
    return LogSources(sources, aliases, alternatives, tuple(map(str, undetectable)))


def _entries(body: dict[str, Any], kind: str, where: str) -> list[dict[str, Any]]:
    entries = body.get(kind, [])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise ExpressionError(f"{where}: `{kind}` is not a list of tables", remedy=f"Write [[{kind}]].")
    for entry in entries:
        names = {name: value for name, value in entry.items() if name not in ("where", "any")}
        required = {"field", "from"} if kind == "alias" else {"where"}
        if (
            entry.keys() - _KEYS[kind]
            or not isinstance(entry.get("any", []), list)
            or required - entry.keys()
            or not all(isinstance(value, str) and value for value in names.values())
        ):
            raise ExpressionError(f"{where}: invalid [[{kind}]] entry", seen=entry, limit=sorted(_KEYS[kind]))
    return entries


def _where(entry: dict[str, Any], where: str) -> Where:
    found = entry.get("where", {})
    if isinstance(found, dict):
        found = {name: [values] if type(values) is bool else values for name, values in found.items()}
    is_good = isinstance(found, dict) and all(
        isinstance(values, list) and values and all(type(value) in (str, int, bool) for value in values)
        for values in found.values()
    )
    if not is_good:
        raise ExpressionError(
            f"{where}: `where` is not a table of lists of strings and numbers",
            seen=entry,
            remedy='Write it as { Channel = ["Security"], EventID = [4688] }.',
        )
    return {name: tuple(values) for name, values in found.items()}
