"""Unwraps events exported by evtx_dump, Winlogbeat, Elasticsearch, EvtxECmd, Splunk, AWS and Microsoft 365.

The export's own fields stay, so rules and field mappings that name them still work.
"""

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.readers.logs import auditd, cloudtrail, syslog, web
from pubsub_cluster.readers.logs.windows import (
    EVENT_START,
    Event,
    as_object,
    event_data,
    from_tree,
    from_xml,
    merged,
)
from pubsub_cluster.readers.logs.winlogbeat import from_winlogbeat

MARKERS = (
    "Event.System.Channel",
    "winlog.channel",
    "ChunkNumber",
    "_index",
    "_raw",
    "preview",
    "result._raw",
    "CloudTrailEvent",
    "detail-type",
    "eventsource",
    "Event source",
    "AuditData",
)
"""Every export has one of these fields, so a scanner can pass over other events without decoding them."""

_EVTXECMD_LEVELS = {"LogAlways": 0, "Critical": 1, "Error": 2, "Warning": 3, "Info": 4, "Verbose": 5}


def unwrapped(event: Event) -> Event:
    """Return an exported event with its original fields at the top, and any other event itself.

    Raises
    ------
    EventError
        XML or JSON inside the export is malformed.
    """
    if (result := as_object(event.get("result"))) and ("preview" in event or "_raw" in result):
        event = event | result
    elif "_index" in event and (source := as_object(event.get("_source"))):
        event = event | source
    if isinstance(raw := event.get("_raw"), str):
        event = event | _from_raw(raw.strip())
    if "Channel" in as_object(as_object(event.get("Event")).get("System")):
        return from_tree(event["Event"]) | event
    if "winlog.channel" in event or "channel" in as_object(event.get("winlog")):
        return from_winlogbeat(event) | event
    if "ChunkNumber" in event and "EventId" in event:
        return _from_evtxecmd(event)
    if isinstance(record := event.get("CloudTrailEvent"), str):  # aws cloudtrail lookup-events
        return event | _embedded_json(record, "CloudTrailEvent")
    if str(event.get("detail-type")).endswith("via CloudTrail"):  # EventBridge
        return event | as_object(event.get("detail"))
    if cloudtrail.is_athena(event):
        return event | cloudtrail.from_athena(event)
    if cloudtrail.is_history(event):
        return event | cloudtrail.from_history(event)
    if (record := event.get("AuditData")) and ("RecordType" in event or "CreationDate" in event):
        return event | (_embedded_json(record, "AuditData") if isinstance(record, str) else as_object(record))
    return event


def omissions(first_line: bytes) -> str | None:
    """Return a warning if a file is an export that is recognised, but lacks fields that rules read."""
    if b'"Event source"' in first_line and b'"AWS region"' in first_line:
        return (
            "CloudTrail's CSV download lacks requestParameters, responseElements and most of userIdentity, "
            "so rules on those cannot match. Download the events as JSON."
        )
    return None


def advice(event: Event) -> str | None:
    """Return what to do about an export that is known to lack the names of the event's fields."""
    if "EventCode" in event or "EventCode=" in str(event.get("_raw")):
        return "This Splunk export has no event XML. Index with renderXml = true and export the _raw field."
    if "MachineName" in event and ("LogName" in event or "InstanceId" in event):
        return "This PowerShell export has no field names. Use the EVTX file, or export XML with ToXml()."
    if "Event ID" in event:
        return "This Event Viewer export has no field names. Save the events as EVTX or XML."
    return None


def _from_raw(raw: str) -> Event:
    if EVENT_START.match(raw):
        return from_xml(raw)
    if raw.startswith('{"'):
        return _embedded_json(raw, "_raw")
    return auditd.parse(raw) or syslog.parse(raw) or web.parse_access(raw) or {}


def _from_evtxecmd(event: Event) -> Event:
    # `Payload` and `ProcessId` mean something else in rules; keywords must not match the file's name.
    system = {
        name: each for name, each in event.items() if name not in ("Payload", "ProcessId", "SourceFile")
    }
    system["EventID"] = system.pop("EventId")
    system["Provider_Name"] = event.get("Provider")
    system["Level"] = _EVTXECMD_LEVELS.get(str(event.get("Level")), event.get("Level"))
    payload = event.get("Payload") or None
    tree = _embedded_json(payload, "Payload") if isinstance(payload, str) else as_object(payload)
    return merged(system, event_data(tree))


def _embedded_json(text: str, field: str) -> Event:
    try:
        return as_object(decode_json(text.encode(errors="replace")))
    except DECODE_ERRORS as error:
        raise EventError(
            f"the field {field} is not JSON: {error}",
            seen=text[:80],
            remedy="Export the event again without truncating it.",
        ) from None
