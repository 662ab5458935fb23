"""What `read_subscriptions` returns: the subscriptions, and whether their files were read whole."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from typing import Any

from pubsub_cluster.base.errors import CallerError


class FileItems(Generator[dict[str, Any], None, None]):
    """A generator of subscriptions.

    Attributes
    ----------
    incomplete : list of CallerError
        The reasons why rules may be missing, as far as the files have been read. `Client.apply` raises the
        first.
    include_disabled : callable
        Makes it yield the disabled rules of AWS exports too, as paused.
    settings : dict of str to list of dict
        By path, the lines of each file that was skipped as settings. `Client.apply` removes none of them.
    """

    def __init__(
        self,
        items: Iterable[dict[str, Any]],
        incomplete: list[CallerError],
        include_disabled: Callable[[], None],
        settings: dict[str, list[dict[str, Any]]],
    ) -> None:
        self._items = items if isinstance(items, Generator) else (item for item in items)
        self.incomplete, self.include_disabled, self.settings = incomplete, include_disabled, settings

    def __iter__(self) -> Generator[dict[str, Any], None, None]:
        return self._items

    def send(self, value: None) -> dict[str, Any]:
        """Return the next subscription."""
        return self._items.send(value)

    def throw(self, *arguments: Any) -> dict[str, Any]:
        """Raise an exception in the generator."""
        return self._items.throw(*arguments)


def keep_disabled(items: object) -> None:
    """Ask files for their disabled rules too.

    A call that replaces stored rules needs them: it would otherwise remove them, or leave them active.
    """
    if isinstance(items, FileItems):
        items.include_disabled()
