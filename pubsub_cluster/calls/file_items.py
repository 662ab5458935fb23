"""Defines what `read_subscriptions` returns: the subscriptions, and a record of what could not be read.

`Client.apply` removes the rules that it is not given. The omissions therefore travel with the subscriptions,
so that a skipped or damaged file does not cause its rules to be removed.
"""

from collections.abc import Generator, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from pubsub_cluster.base.errors import CallerError, PubSubError


@dataclass(slots=True)
class Omissions:
    """What was not read as rules. `Client.apply` removes no rule that may be among it.

    Attributes
    ----------
    error : PubSubError or None
        That of the first record or file that `on_bad` has skipped.
    without_rules : dict of str to str
        By path, the files that declare nothing, although they may once have. If one was skipped and may be a
        rule file with an error, the text says what it was taken for.
    settings : dict of str to list of dict
        By path, the lines of each file that was skipped as settings, read as rules.
    is_started : bool
        Iteration has begun, so a second reader would not get the first items.
    """

    error: PubSubError | None = None
    without_rules: dict[str, str] = field(default_factory=dict)
    settings: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    is_started: bool = False

    def removal_doubt(self, name: str, removed: Sequence[str]) -> CallerError | None:
        """Return why these rules of a set may have been in a file that is still there.

        The cluster does not know the file of a rule, and an id does not tell either: ``shop/orders`` may come
        from ``orders.json``, or from any export of the event bus ``shop``.
        """
        if not (removed and self.without_rules):
            return None
        first, *others = sorted(self.without_rules, key=lambda path: not self.without_rules[path])
        subject = f"{first} and {_counted(len(others), 'other file')} have" if others else f"{first} has"
        many = _counted(len(removed), "subscription")
        condition = f"{subject} no rules, and {many} of {name} would be removed, such as {min(removed)}"
        advice = "If that is intended, leave the file out"
        if taken_for := self.without_rules[first]:
            condition = f"{condition}. {first} was skipped as {taken_for}"
            advice = "If it holds rules, correct it. Otherwise, leave it out"
        remedy = f"{advice} or confirm it with `allow_empty` (--allow-empty)."
        return CallerError(condition, remedy=remedy, removed_count=len(removed), paths=[first, *others])


class FileItems(Generator[dict[str, Any]]):
    """A generator of subscriptions. Its `omissions` are complete once it has ended."""

    def __init__(self, items: Iterable[dict[str, Any]], omissions: Omissions) -> None:
        self._items = items if isinstance(items, Generator) else (item for item in items)
        self.omissions = omissions

    def __iter__(self) -> Generator[dict[str, Any]]:
        return self._items

    def send(self, value: None) -> dict[str, Any]:
        """Return the next subscription."""
        return self._items.send(value)

    def throw(self, *arguments: Any) -> dict[str, Any]:
        """Raise an exception in the generator."""
        return self._items.throw(*arguments)


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
