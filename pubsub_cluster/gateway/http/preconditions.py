"""Entity tags and conditional requests (RFC 9110, section 13).

A route reads a subscription, queue or set, checks it here, and writes on condition of the revision or tag
that it read. The coordinator therefore decides, and of two concurrent writes with the same tag only one
succeeds. `check_untagged` covers all other routes that change something.
"""

import re
from typing import Annotated, Any, NamedTuple

from fastapi import Depends, Header, Request, Response

from pubsub_cluster.base.errors import CallerError, PreconditionError
from pubsub_cluster.gateway.http.responses import json_response

_TAG = r'(?:W/)?"[^"\s]*"'
_TAGS = re.compile(rf"[\s,]*(?:{_TAG}\s*(?:,[\s,]*|$))+")
NOT_MODIFIED: dict[int | str, dict[str, Any]] = {304: {"description": "Not modified."}}


def entity_tag(revision: int | str) -> dict[str, str]:
    """Return the response header for a revision."""
    return {"ETag": f'"{revision}"'}


class Preconditions(NamedTuple):
    """The tags, or ``*``, of ``If-Match`` and ``If-None-Match``; empty without the header."""

    match: list[str]
    none_match: list[str]

    def check(self, revision: int | str | None, what: str = "subscription") -> None:
        """Raise `PreconditionError` unless a write is allowed; `revision` is None if nothing exists."""
        if self.is_known(revision, what):
            raise PreconditionError(
                f"the {what} exists and fits If-None-Match",
                seen=revision,
                remedy="Choose another name or id, or omit the header to replace it.",
            )

    def is_known(self, revision: int | str | None, what: str = "subscription") -> bool:
        """Return whether ``If-None-Match`` fits; raise `PreconditionError` if ``If-Match`` does not."""
        fitting = set() if revision is None else {"*", f'"{revision}"'}
        if self.match and fitting.isdisjoint(self.match):
            raise PreconditionError(
                f"the {what} does not exist" if revision is None else f"the {what} has another ETag",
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


def tagged_response(
    body: Any, revision: int | str, status: int = 200, conditions: Preconditions | None = None, what: str = ""
) -> Response:
    """Return JSON with its ``ETag``, or 304 if the `conditions` of a GET show that the client has it."""
    if conditions is not None and conditions.is_known(revision, what):
        return Response(status_code=304, headers=entity_tag(revision))
    response = json_response(body, status)
    response.headers.update(entity_tag(revision))
    return response


async def check_untagged(request: Request) -> None:
    """Evaluate the preconditions of a change whose route takes no `Conditions`, so that none is ignored.

    Such a resource has no entity tag. It has a representation, which ``*`` asks for, if it answers GET.
    """
    headers, route = request.headers, request.scope["route"]
    if request.method == "GET" or not ("if-match" in headers or "if-none-match" in headers):
        return
    if any(one.call is _preconditions for one in route.dependant.dependencies):
        return
    match, none_match = (_tags(name, headers.getlist(name) or None) for name in ("If-Match", "If-None-Match"))
    can_be_read = "get" in request.app.openapi()["paths"].get(route.path_format, ())
    if (match and not (can_be_read and match == ["*"])) or (can_be_read and none_match == ["*"]):
        raise PreconditionError(
            "the precondition is false: this resource has no ETag",
            seen=request.scope["path"],
            remedy="Omit If-Match and If-None-Match. Only a single subscription, queue or set has an ETag.",
        )
