"""The short account of a match or a miss in "Try an event"."""

from typing import Any

from pubsub_cluster.calls.highlighting import excerpts_of
from pubsub_cluster.language.expression import WORD_OPERATORS, Atom
from pubsub_cluster.language.places.passages import CONTEXT, PASSAGES
from pubsub_cluster.language.reference.explain import Explained, atom_line, missed_predicates
from pubsub_cluster.language.reference.highlights import Highlight
from pubsub_cluster.language.strings.spellings import NUMBER_END

SHOWN_MAX = 5


def passages(event: Any, highlights: list[Highlight]) -> list[dict[str, Any]]:
    """Return excerpts as pieces, of which every second is marked; the page never parses HTML."""
    return [
        {"attribute": attribute, "pieces": pieces}
        for attribute, pieces in excerpts_of(event, highlights, None, CONTEXT, PASSAGES, SHOWN_MAX)
    ]


def failures(explained: Explained) -> list[str]:
    """Return a line for each of the first conditions that would have to change."""
    return [_failure(one) for one in missed_predicates(explained)[:SHOWN_MAX]]


def _failure(node: Explained) -> str:
    atom = node.expression
    if not (isinstance(atom, Atom) and atom.operator in WORD_OPERATORS):
        return f"{'NOT ' if node.holds else ''}{atom_line(node)}"
    words = str(atom.value).removesuffix(NUMBER_END)
    return (
        f"“{words}” is excluded: {''.join(node.found.values())}" if node.holds else f"“{words}” is not found"
    )
