"""Entity tags and conditional requests (RFC 9110, section 13).

A route reads a subscription, checks it here, and writes on condition of the revision that it read. The
coordinator therefore decides, and of two concurrent writes with the same tag only one succeeds.
"""

from __future__ import annotations

import re
from typing import Annotated, NamedTuple

from fastapi import Depends, Header

from pubsub_cluster.base.errors import CallerError, PreconditionError

_TAG = r'(?:W/)?"[^"\s]*"'
_TAGS = re.compile(rf"[\s,]*(?:{_TAG}\s*(?:,[\s,]*|$))+")


def entity_tag(revision: int) -> dict[str, str]:
    """Return the response header for a revision."""
    return {"ETag": f'"{revision}"'}


class Preconditions(NamedTuple):
    """The tags, or ``*``, of ``If-Match`` and ``If-None-Match``; empty without the header."""

    match: list[str]
    none_match: list[str]

    def check(self, revision: int | None) -> None:
        """Raise `PreconditionError` unless a write is allowed; `revision` is None if nothing exists."""
        if self.is_known(revision):
            raise PreconditionError(
                "the subscription exists and fits If-None-Match",
                seen=revision,
                remedy="Choose another id, or omit the header to replace it.",
            )

    def is_known(self, revision: int | None) -> bool:
        """Return whether ``If-None-Match`` fits; raise `PreconditionError` if ``If-Match`` does not."""
        fitting = set() if revision is None else {"*", f'"{revision}"'}
        if self.match and fitting.isdisjoint(self.match):
            raise PreconditionError(
                "the subscription does not exist"
                if revision is None
                else "the subscription has another ETag",
                seen=self.match,
                remedy="Read it again, and repeat the change with its present ETag.",
            )
        return not fitting.isdisjoint(tag.removeprefix("W/") for tag in self.none_match)


def _tags(name: str, lines: list[str] | None) -> list[str]:
    text = ",".join(lines or ()).strip()
    if lines is None or text == "*":
        return [text] if text else []
    if not _TAGS.fullmatch(text):
        raise CallerError(
            f"invalid {name}", seen=text, remedy='Send * or the ETag with its quotes, as in "17".', status=400
        )
    return re.findall(_TAG, text)


async def _preconditions(
    if_match: Annotated[list[str] | None, Header(description="ETags, or * for any.")] = None,
    if_none_match: Annotated[list[str] | None, Header(description="ETags, or * to create only.")] = None,
) -> Preconditions | None:
    given = Preconditions(_tags("If-Match", if_match), _tags("If-None-Match", if_none_match))
    return given if any(given) else None


Conditions = Annotated[Preconditions | None, Depends(_preconditions)]
