"""The route ``POST /v1/events``, which publishes a request's body as one batch and returns the matches.

Plain JSON goes to the cluster undecoded, because the workers scan it anyway. Compressed bodies, forms, tables
and envelopes are decoded here first. An invalid event keeps its position in the batch, so that the positions
in the response are those of the request.

After a request has passed this route, similar small requests may skip the framework (`http.admissions`).
"""

import contextlib
import logging
import re
from collections.abc import Callable
from itertools import islice, pairwise
from typing import Annotated, Any, Literal

import numpy as np
from fastapi import APIRouter, Header, Query, Request, Response

from pubsub_cluster.base.errors import CallerError, EventError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.matches import Matches, matches_from_reply
from pubsub_cluster.calls.splitting import joined_matches
from pubsub_cluster.client.transport.connection import Request as ClusterRequest
from pubsub_cluster.gateway.api.documents import documents_of
from pubsub_cluster.gateway.api.models import Published, raw_body
from pubsub_cluster.gateway.api.tables import decode_table, is_table
from pubsub_cluster.gateway.http.bodies import EXEMPT_BYTES, PIECE_BYTES, Exchange
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.publishing import PublishingClient
from pubsub_cluster.gateway.http.responses import REPORTED_MAX, json_body, problem_of
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.timestamps import validity_us
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_lines
from pubsub_cluster.protocol.envelopes import ENVELOPE_CHOICES, check_envelope, unopened_warning
from pubsub_cluster.protocol.messages import Answer, Op
from pubsub_cluster.readers.envelopes.cloudevents import OPENING_CLOUDEVENTS, Headers, is_binary_mode
from pubsub_cluster.readers.envelopes.control import ControlLog
from pubsub_cluster.readers.messages import (
    ARRAY_START,
    decode_message,
    is_plain,
    is_plain_array,
    too_many_events,
)

UNCOUNTED_SEPARATORS_MAX = 1 << 18
"""With no more commas or lines than this, splitting a body takes little memory whatever it holds."""
# A service that posts its confirmation shows the reply to nobody.
_control_log = ControlLog(logging.getLogger("pubsub_cluster.gateway"))
_ANSWERS = {"ids": Answer.HANDLES, "counts": Answer.COUNTS, "none": Answer.NONE}
_ENVELOPE = Query(
    description="Take the events out of this envelope. Without it, an envelope is one event, with a warning.",
    json_schema_extra={"enum": list(ENVELOPE_CHOICES)},
)
router = APIRouter(tags=["events"])


@router.post("/v1/events", response_model=Published, openapi_extra=raw_body({"type": "object"}))
@body_needs(Op.PUBLISH)
async def publish(
    request: Request,
    caller: CurrentCaller,
    answer: Literal["ids", "counts", "none"] = "ids",
    valid_until: Annotated[str, Query(description="Retain the events until this time.")] = "",
    envelope: Annotated[str | None, _ENVELOPE] = None,
    decimal: Annotated[Literal[".", ","] | None, Query(description="The decimal mark of CSV.")] = None,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Publish one object, an array or NDJSON as one batch.

    The body may also be concatenated JSON, a form or `text/csv`, and compressed with gzip or zstd.
    Invalid events do not affect the others; `refused` lists the first 1,000. If none is valid, it fails.
    """
    options: dict[str, Any] = {"batch_id": idempotency_key} if idempotency_key else {}
    if valid_until:
        is_number = re.fullmatch("[0-9]{1,18}", valid_until)
        options["valid_until"] = int(valid_until) if is_number else validity_us("valid_until", valid_until)
    check_envelope(envelope)
    # Only the HTTP binding's names: the short path does not look for others.
    sent = request.state.sent_headers
    headers = {name.decode(): value for name, value in sent if name.startswith((b"ce-", b"content-type"))}
    limits, body, exchange = await caller.limits(), await request.body(), request.state.exchange
    publisher = _Publisher(caller.client, _ANSWERS[answer], options, limits, envelope, headers)
    if is_table(headers) and not is_binary_mode(headers):
        schema = Schema.from_json((await caller.client.hello())["schema"])
        batches = await decode_table(body, headers, schema, limits, decimal, exchange)
        return await publisher.send_all(batches, getattr(request.state, "published", []))
    response = await publisher.start(body, exchange=exchange).response()
    request.app.state.admissions.add(request.scope, publisher)
    return response


@router.options("/v1/events", include_in_schema=False)
@body_needs(Op.PUBLISH)
async def allow_delivery(
    origin: Annotated[str, Header(alias="WebHook-Request-Origin")] = "",
    envelope: Annotated[str | None, _ENVELOPE] = None,
    answer: Literal["ids", "counts", "none"] = "ids",
    valid_until: str = "",
) -> Response:
    """Answer the validation request of CloudEvents webhooks, which has the URL of the later deliveries.

    It needs a token that may publish. Otherwise anybody could direct a service's events at this address.
    """
    check_envelope(envelope)
    consent = {"WebHook-Allowed-Origin": origin, "WebHook-Allowed-Rate": "*"} if origin else {}
    return Response(headers={"Allow": "OPTIONS, POST", **consent})


class _Publisher:
    """Publishes request bodies for one caller, with one set of query parameters and content headers."""

    route_name = "publish"

    def __init__(
        self,
        client: PublishingClient,
        answer: Answer,
        options: dict[str, Any],
        limits: Limits,
        envelope: str | None,
        headers: Headers,
    ) -> None:
        self._client, self._answer, self._options = client, answer, options
        self._limits = limits.batch_size_bytes_max, limits.events_per_batch_max
        self._envelope, self._headers = envelope, headers
        self._is_cloud_event = envelope != "none" and is_binary_mode(headers)

    def start(
        self, body: bytes, on_finish: Callable[[], object] | None = None, exchange: Exchange | None = None
    ) -> _Post:
        if not self._is_cloud_event:
            if is_plain(body, self._envelope):
                return self._start_plain(body, on_finish)
            if is_plain_array(body, self._envelope):
                with contextlib.suppress(CallerError):  # it may be several arrays
                    return self._start_plain(body, on_finish)
        if not body and not (self._is_cloud_event and self._envelope in OPENING_CLOUDEVENTS):
            raise CallerError("the body is empty", remedy="Send a JSON object, an array or NDJSON.")
        return self._start_decoded(body, on_finish, exchange)

    def _start_plain(self, body: bytes, on_finish: Callable[[], object] | None) -> _Post:
        if len(body) > UNCOUNTED_SEPARATORS_MAX:
            _check_event_count(body, self._limits[1])
        sent = self._client.start_publish(body, self._answer, self._options, self._limits, on_finish)
        return _Post(self._client, sent, self._answer, {}, {})

    def _start_decoded(
        self, body: bytes, on_finish: Callable[[], object] | None, exchange: Exchange | None
    ) -> _Post:
        # The short path has no share of the budget, so a body that grows beyond it goes the long way.
        size_bytes_max, events_max = self._limits
        if exchange is None:
            size_bytes_max = min(size_bytes_max, EXEMPT_BYTES)
        decoded = decode_message(body, self._headers, self._envelope, size_bytes_max, events_max)
        refused = {at: entry.error for at, entry in enumerate(decoded.entries) if entry.error is not None}
        for event_idx, error in refused.items():
            error.fields["event_index"] = event_idx
        texts = [b"null" if entry.error else entry.text for entry in decoded.entries]
        payload = payload_from_lines(texts)
        if exchange is not None:
            exchange.reserve(max(0, payload.size_bytes - len(body)))
        options = self._options
        extras: dict[str, Any] = {} if decoded.documents is None else {"documents": decoded.documents}
        if (name := decoded.unopened) is not None:
            options = options | {"unopened": name}
            message = unopened_warning(name, "?envelope=")
            extras["warnings"] = [{"code": "unopened_envelope", "envelope": name, "message": message}]
        elif decoded.notes:
            common = {"code": "control_message", "envelope": self._envelope}
            extras["warnings"] = [common | {"message": note} for note in decoded.notes]
        sent = self._client.start_publish(payload, self._answer, options, self._limits, on_finish)
        _control_log.add(decoded.notes)
        return _Post(self._client, sent, self._answer, refused, extras)

    async def send_all(self, batches: list[Payload], parts: list[Matches]) -> Response:
        """Publish batches in turn, and answer as for one. Their ids are those of a frame's parts.

        `parts` has the matches of those that an earlier attempt has published, and gets the others.
        """
        for payload in batches[len(parts) :]:
            options = self._options
            if parts and "batch_id" in options:
                options = options | {"batch_id": f"{options['batch_id']}#{len(parts)}"}
            for event_idx, refusal in payload.refused.items():
                refusal.fields["event_index"] = event_idx
            try:
                sent = self._client.start_publish(payload, self._answer, options, self._limits, None)
                parts.append(await _Post(self._client, sent, self._answer, payload.refused, {}).matches())
            except PubSubError as error:
                if parts:
                    error.fields["published_count"] = sum(map(len, parts))
                raise
        return Response(json_body(_result_of(joined_matches(parts))), media_type="application/json")


class _Post:
    """A batch that has been sent to the cluster, with the errors and reply members of its decoding."""

    __slots__ = ("_answer", "_body", "_client", "_extras", "_refused", "_sent")

    def __init__(
        self,
        client: PublishingClient,
        sent: ClusterRequest,
        answer: Answer,
        refused: dict[int, EventError],
        extras: dict[str, Any],
    ) -> None:
        self._client, self._sent, self._answer = client, sent, answer
        self._refused, self._extras = refused, extras
        self._body = b""

    def small_body(self) -> bytes | None:
        if self._sent.reply is None:
            return None
        try:
            self._body = json_body(self._result())
        except Exception:  # `response` raises it again, where it is reported
            return None
        return self._body if len(self._body) <= PIECE_BYTES else None

    async def response(self) -> Response:
        await self._client.finish(self._sent)
        return Response(self._body or json_body(self._result()), media_type="application/json")

    async def matches(self) -> Matches:
        await self._client.finish(self._sent)
        return self._matches()

    def _matches(self) -> Matches:
        assert self._sent.reply is not None
        return matches_from_reply(
            self._sent.reply, self._answer, self._answer is Answer.HANDLES, self._refused
        )

    def _result(self) -> dict[str, Any]:
        result = _result_of(self._matches())
        return result | self._extras if self._extras else result


def _result_of(matches: Matches) -> dict[str, Any]:
    refused = matches.refused
    if 0 < len(refused) == matches.event_count:
        raise refused[0]
    result: dict[str, Any] = {"event_count": matches.event_count, "match_count": matches.match_count}
    if (ids := matches.ids) is not None and matches.event_count == 1:
        result["matches"] = [ids]
    elif ids is not None and matches.offsets is not None:
        result["matches"] = [ids[first:stop] for first, stop in pairwise(matches.offsets.tolist())]
    elif matches.counts is not None:
        result["counts"] = matches.counts.tolist()
    result["refused"] = [{**problem_of(refused[at]), "index": at} for at in sorted(refused)[:REPORTED_MAX]]
    result["refused_count"] = len(refused)
    return result


def _check_event_count(body: bytes, events_max: int) -> None:
    """Stop at the first event beyond the limit; the client would split the whole body first."""
    separator = ord("," if ARRAY_START.match(body) else "\n")
    if np.count_nonzero(np.frombuffer(body, np.uint8) == separator) <= UNCOUNTED_SEPARATORS_MAX:
        return
    events = filter(bytes.strip, documents_of(body, malformed_status=422))
    if next(islice(events, events_max, None), None) is not None:
        raise too_many_events(events_max)
