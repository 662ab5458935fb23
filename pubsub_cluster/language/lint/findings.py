"""Defines `Finding`, the linter's warning about one subscription, and its form in a reply.

A finding has a stable code for programs, and a message that gives people the cause and the remedy. Some codes
are only advice and never make a call fail, because the rule may well be right.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

COST_CODE = "unindexed"
"""The one finding that is about speed and not about a mistake."""
CLEAR_CODE, SET_CODE = "may_never_clear", "joins_set"
AREA_CODE, POINT_CODE = "area_outline", "not_a_point"
EXCHANGED_CODE, UNREAD_CODE = "exchanged_coordinates", "unread_text"
ADVICE_CODES = frozenset(
    {
        AREA_CODE,
        POINT_CODE,
        EXCHANGED_CODE,
        UNREAD_CODE,
        COST_CODE,
        CLEAR_CODE,
        SET_CODE,
        "search_syntax",
    }
)
"""These never make a call or a command fail, because the rule may well be right."""


class Finding(NamedTuple):
    """A likely mistake in a subscription.

    Attributes
    ----------
    code : str
        A stable name for the kind of mistake, such as ``empty_range``.
    message : str
        The cause and the remedy.
    """

    code: str
    message: str

    def __str__(self) -> str:
        return f"{self.message} [{self.code}]"


def findings_to_json(findings: Iterable[Finding]) -> list[dict[str, str]]:
    """Return the ``warnings`` field of a reply."""
    return [{"code": code, "message": message} for code, message in findings]


def findings_from_json(items: Iterable[Mapping[str, str]]) -> tuple[Finding, ...]:
    """Read the ``warnings`` field of a reply."""
    return tuple([Finding(item["code"], item["message"]) for item in items])
