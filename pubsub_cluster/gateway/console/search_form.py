"""Takes a stored search apart into the typed text, its settings and a filter, and puts it together again."""

from typing import Any, NamedTuple

from pubsub_cluster.language.dialects import dialect_of, filters_in, in_dialect


class SearchForm(NamedTuple):
    """A search. `filter` is the JSON form of the native conditions that must hold too."""

    text: str
    settings: dict[str, Any]
    filter: dict[str, Any] | None = None

    def expression(self) -> Any:
        """Return the JSON form."""
        search = in_dialect(self.settings | {"text": self.text} if self.settings else self.text, "search")
        return search if self.filter is None else {"and": [search, *_operands(self.filter)]}


def search_form(expression: Any) -> SearchForm | None:
    """Return the parts of a valid expression, if it is one search with any native conditions."""
    operands = _operands(expression)
    others = [one for one in operands if dialect_of(one) != "search"]
    if len(operands) != len(others) + 1 or any(filters_in({"and": others})):
        return None
    [given] = [one["filter"] for one in operands if dialect_of(one) == "search"]
    settings = {"text": given} if isinstance(given, str) else dict(given)
    rest = {"and": others} if others[1:] else others[0] if others else None
    return SearchForm(settings.pop("text"), settings, rest)


def _operands(expression: Any) -> list[Any]:
    if isinstance(expression, dict) and expression.keys() == {"and"}:
        return [each for one in expression["and"] for each in _operands(one)]
    return [expression]
