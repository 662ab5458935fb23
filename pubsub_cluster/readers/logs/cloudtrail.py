"""Restores CloudTrail records from the tables of Athena and of the console's event history."""

import contextlib
import re
from typing import Any

from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.readers.logs.windows import Event

_NAMES = (
    "eventVersion userIdentity eventTime eventSource eventName awsRegion sourceIPAddress userAgent errorCode "
    "errorMessage requestParameters responseElements additionalEventData requestID eventID resources "
    "eventType apiVersion readOnly recipientAccountId serviceEventDetails sharedEventID vpcEndpointId "
    "eventCategory managementEvent sessionCredentialFromConsole tlsDetails tlsVersion cipherSuite "
    "clientProvidedHostHeader principalId accountId invokedBy accessKeyId userName sessionContext "
    "mfaAuthenticated creationDate sessionIssuer sourceIdentity ec2RoleDelivery webIdFederationData "
    "federatedProvider identityProvider credentialId onBehalfOf userId identityStoreArn"
)
_BY_LOWER_CASE = {name.lower(): name for name in _NAMES.split()}
_IDENTITY_COLUMNS = {"User name": "userName", "AWS access key": "accessKeyId"}
_STRUCTS = ("userIdentity", "resources", "tlsDetails")
_JSON_TEXTS = ("requestParameters", "responseElements", "additionalEventData", "serviceEventDetails")
# A comma ends a value only before the next name or struct, because a role's name may contain one.
_STRUCT_TOKEN = re.compile(r"(?:, )?(?:(\w+)=)?(?:([{\[])|([}\]])|((?:(?!, (?:\w+=|\{))[^}\]])*))")


def is_history(event: Event) -> bool:
    """Return whether an event is a row of the console's CSV download."""
    return "Event source" in event and "AWS region" in event


def from_history(event: Event) -> Event:
    """Return the record's fields that the console's download has."""
    names = ((name, re.sub("[ -]", "", name).lower()) for name in event if name not in _IDENTITY_COLUMNS)
    record = {_BY_LOWER_CASE[key]: event[name] for name, key in names if key in _BY_LOWER_CASE}
    identity = {name: event[column] for column, name in _IDENTITY_COLUMNS.items() if event.get(column)}
    return record | {"userIdentity": identity}


def is_athena(event: Event) -> bool:
    """Return whether an event is a row of Athena's table, whose names are in lower case."""
    return "eventsource" in event and ("awsregion" in event or "eventversion" in event)


def from_athena(event: Event) -> Event:
    """Return the record, with the objects that Athena prints as text."""
    record = {_BY_LOWER_CASE[name]: value for name, value in event.items() if name in _BY_LOWER_CASE}
    for name, value in record.items():
        if name in _STRUCTS or name in _JSON_TEXTS:
            if isinstance(value, str):
                try:
                    value = decode_json(value.encode(errors="replace"))
                except DECODE_ERRORS:
                    value = _struct(value) if name in _STRUCTS else value
            with contextlib.suppress(RecursionError):  # the event is refused for its depth later
                record[name] = _renamed(value) if name in _STRUCTS else value
    return record


def _struct(text: str) -> Any:
    """Parse ``{type=Root, context={mfa=false}}`` or a list of those."""
    outer: list[Any] = []
    opened: list[Any] = [outer]
    for token in _STRUCT_TOKEN.finditer(text):
        name, opening, closing, scalar = token.groups()
        value: Any = {} if opening == "{" else [] if opening else scalar
        if isinstance(parent := opened[-1], dict) and name and value not in (None, "null"):
            parent[name] = value
        elif isinstance(parent, list) and opening:
            parent.append(value)
        if opening:
            opened.append(value)
        elif closing and len(opened) > 1:
            opened.pop()
    return outer[0] if outer else text


def _renamed(value: Any) -> Any:
    if isinstance(value, dict):
        return {_BY_LOWER_CASE.get(name, name): _renamed(inner) for name, inner in value.items()}
    return list(map(_renamed, value)) if isinstance(value, list) else value
