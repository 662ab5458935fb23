"""Result types that only `Engine` returns."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from pubsub_cluster.language.lint.findings import Finding, findings_from_json
from pubsub_cluster.language.reference.explain import Explained, atom_line, missed_predicates, tree_lines


class Subscribed(dict[str, Any]):
    """A new or replaced subscription. Its keys also read as attributes, like those of `Subscription`."""

    __slots__ = ()

    id: str
    handle: int
    clauses: int
    never: bool

    @property
    def warnings(self) -> tuple[Finding, ...]:
        """Likely mistakes, as in `Subscription`."""
        return findings_from_json(self.get("warnings", ()))

    def __getattr__(self, name: str) -> Any:
        try:
            return self[name]
        except KeyError:
            raise AttributeError(name) from None


@dataclass(frozen=True, slots=True)
class Explanation:
    """Why a subscription matches an event, or does not; `str` gives it as an indented tree.

    Attributes
    ----------
    id : str
    in_window : bool
        Whether the subscription is within its validity window.
    tree : Explained
        The truth of every node of the expression.
    enabled : bool
        False while the subscription is paused.
    """

    id: str
    in_window: bool
    tree: Explained
    enabled: bool = True

    @property
    def matches(self) -> bool:
        """Whether `Engine.match` returns this id."""
        return self.enabled and self.in_window and self.tree.holds

    @property
    def missed(self) -> list[str]:
        """A smallest set of predicates that keep the expression from holding, with the event's values."""
        return [atom_line(node) for node in missed_predicates(self.tree)]

    def __bool__(self) -> bool:
        return self.matches

    def __str__(self) -> str:
        verdict = "matches" if self.matches else "does not match"
        window = "" if self.in_window else " (outside its validity window)"
        paused = "" if self.enabled else " (paused)"
        return "\n".join([f"{self.id} {verdict}{paused}{window}", *tree_lines(self.tree)])
