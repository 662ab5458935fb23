"""Restores the Windows field names of Winlogbeat and Elastic Agent events.

The ingest pipelines move fields from ``winlog.event_data`` to ECS names that depend on the event.
"""

import re

from pubsub_cluster.readers.logs.windows import Event, as_list, as_object, merged

_HEADER = {
    "Channel": ("winlog.channel",),
    "EventID": ("winlog.event_id", "event.code"),
    "Provider_Name": ("winlog.provider_name", "event.provider"),
    "Computer": ("winlog.computer_name", "host.name"),
    "EventRecordID": ("winlog.record_id",),
    "Message": ("message",),
}
_LEVELS = {"critical": 1, "error": 2, "warning": 3, "information": 4, "verbose": 5}
_SYSMON = {
    "Image": "process.executable",
    "ProcessId": "process.pid",
    "ProcessGuid": "process.entity_id",
    "CommandLine": "process.command_line",
    "CurrentDirectory": "process.working_directory",
    "OriginalFileName": "process.pe.original_file_name",
    "Company": "process.pe.company",
    "Description": "process.pe.description",
    "Product": "process.pe.product",
    "FileVersion": "process.pe.file_version",
    "ParentImage": "process.parent.executable",
    "ParentProcessId": "process.parent.pid",
    "ParentProcessGuid": "process.parent.entity_id",
    "ParentCommandLine": "process.parent.command_line",
    "TargetFilename": "file.path",
    "TargetObject": "registry.path",
    "Details": "registry.data.strings",
    "Protocol": "network.transport",
    "SourceIp": "source.ip",
    "SourcePort": "source.port",
    "SourceHostname": "source.domain",
    "DestinationIp": "destination.ip",
    "DestinationPort": "destination.port",
    "DestinationHostname": "destination.domain",
    "QueryName": "dns.question.name",
    "RuleName": "rule.name",
}
_LOADED = {"ImageLoaded": "file.path", "OriginalFileName": "file.pe.original_file_name"}
_ACCESS = {"SourceImage": "process.executable", "SourceProcessId": "process.pid"}
_SYSMON_BY_ID = {
    "6": _LOADED,
    "7": _LOADED,
    "8": _ACCESS,
    "9": {"Device": "file.path"},
    "10": _ACCESS,
    "17": {"PipeName": "file.name"},
    "18": {"PipeName": "file.name"},
    "20": {"Destination": "process.executable"},
    "25": {"Type": "message"},
}
_SECURITY = {
    "ProcessName": "process.executable",
    "IpAddress": "source.ip",
    "IpPort": "source.port",
    "WorkstationName": "source.domain",
}
_SECURITY_4688 = {
    "NewProcessName": "process.executable",
    "CommandLine": "process.command_line",
    "ParentProcessName": "process.parent.executable",
}
_POWERSHELL = {
    "4104": {"ScriptBlockText": "powershell.file.script_block_text", "Path": "file.path"},
    "4103": {"Payload": "message", "ContextInfo": "message"},  # only the message keeps their text
}
_DIRECTIONS = {"egress": "true", "outbound": "true", "ingress": "false", "inbound": "false"}
_UNNAMED = re.compile(r"param\d+")
_MESSAGE_FIELD = re.compile(r"^(\w+): (.*?)\r?$", re.MULTILINE)


def from_winlogbeat(event: Event) -> Event:
    """Return the Windows fields of an event whose ECS names are nested or dotted."""
    ecs = _dotted(event)
    system = {name: ecs[path] for name, paths in _HEADER.items() for path in reversed(paths) if path in ecs}
    if level := _LEVELS.get(str(ecs.get("log.level")).lower()):
        system["Level"] = level
    data = {
        path.split(".", 2)[2]: value
        for path, value in ecs.items()
        if path.startswith(("winlog.event_data.", "winlog.user_data."))
    }
    if unnamed := [value for name, value in data.items() if _UNNAMED.fullmatch(name)]:
        data.setdefault("Data", unnamed)
    channel, event_id = str(system.get("Channel")).lower(), str(system.get("EventID"))
    moved: Event = {}
    if "sysmon" in channel:
        moved = _sysmon_fields(ecs, event_id)
    elif channel == "security":
        moved = _picked(ecs, _SECURITY_4688 if event_id == "4688" else _SECURITY)
    elif "powershell" in channel:
        moved = _picked(ecs, _POWERSHELL.get(event_id, {}))
    return merged(system, moved | data)


def _sysmon_fields(ecs: Event, event_id: str) -> Event:
    own = _SYSMON_BY_ID.get(event_id, {})
    fields = _picked(ecs, {name: path for name, path in _SYSMON.items() if path not in own.values()} | own)
    if "user.domain" in ecs and "user.name" in ecs:
        fields["User"] = f"{ecs['user.domain']}\\{ecs['user.name']}"
    if initiated := _DIRECTIONS.get(str(ecs.get("network.direction"))):
        fields["Initiated"] = initiated
    if answers := as_list(ecs.get("dns.answers")):
        fields["QueryResults"] = "".join(f"{as_object(each).get('data', '')};" for each in answers)
    hashes = [
        f"{path.rpartition('.')[2]}={value}".upper()
        for path, value in ecs.items()
        if path.startswith(("process.hash.", "file.hash.", "process.pe.imphash", "file.pe.imphash"))
    ]
    if hashes:
        fields["Hash" if event_id == "15" else "Hashes"] = ",".join(hashes)
    number = "".join(map(str, as_list(fields.get("Details"))))
    if str(ecs.get("registry.data.type")).endswith("DWORD") and re.fullmatch("[0-9]{1,10}", number):
        fields["Details"] = f"DWORD (0x{int(number):08x})"
    # The message lists every field, including those that the pipeline dropped.
    return dict(reversed(_MESSAGE_FIELD.findall(str(ecs.get("message", ""))))) | fields


def _picked(ecs: Event, paths: dict[str, str]) -> Event:
    return {name: ecs[path] for name, path in paths.items() if path in ecs}


def _dotted(event: Event) -> Event:
    flat: Event = {}
    pending = [("", event)]
    while pending:
        prefix, node = pending.pop()
        for name, value in node.items():
            if isinstance(value, dict):
                pending.append((f"{prefix}{name}.", value))
            elif value is not None:
                flat[f"{prefix}{name}"] = value
    return flat
