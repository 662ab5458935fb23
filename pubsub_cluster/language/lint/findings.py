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
ADVICE = {
    AREA_CODE: "An area crosses itself, goes the long way around the Earth, or has a part that is skipped.",
    EXCHANGED_CODE: "Events would be in the rule's places if latitude and longitude were exchanged.",
    SET_CODE: "The item's `set` has added it to a set, whose next `apply` may remove it.",
    CLEAR_CODE: "With this `clear_when`, an alarm may never end.",
    POINT_CODE: "An attribute holds another GeoJSON shape than a point.",
    "search_syntax": "A search has text that looks like an unsupported operator.",
    COST_CODE: "The rule is tested on every event.",
    UNREAD_CODE: 'A test of a number skips text with digits, such as `"850 €"`.',
}
"""These codes never make a call or a command fail, because the rule may well be right."""
LIKELY_MISTAKES = {
    "ascii_boundary": r"`\b` stands beside a letter outside ASCII, which it does not know.",
    "bare_word": "In a SQL selector, a word without quotes names a property.",
    "contradiction": "No single value satisfies two conditions that are joined by `AND`.",
    "date_format": "An event's date is not in a form that rules read.",
    "empty_range": "A range has its higher end first.",
    "expired": "`valid_until` is in the past.",
    "integer_division": "A SQL selector divides integers, which other brokers round.",
    "mixed_types": "Some events have another type than the constant.",
    "near_miss": "A value differs from the constant only by case, accents, spaces or rounding.",
    "never": "No event can satisfy the rule.",
    "not_loadable": "`match` uses the rule, but `load` would refuse its id, owner or metadata.",
    "object_attribute": "The name is that of an object, and only its members have values.",
    "refused_events": "Some events of a preview would be refused.",
    "search_as_text": "A search in a file looks like JSON, but is read as typed text.",
    "selector_scope": "A name in a SQL selector is a nested field here, but a property in Service Bus.",
    "several_values": "An operand of arithmetic has several values.",
    "stray_word": "A word stands alone, so it names a Boolean attribute.",
    "timestamp_unit": "An event's time is in 1970, so its unit is probably another.",
    "type_mismatch": "No event has a value of the constant's type.",
    "unknown_attribute": "No event has the attribute.",
}
"""The other codes. The Python reference has a table of both kinds."""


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
