"""The parsers of security logs, on the details that decide whether a rule matches."""

import io
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.readers import BadLine, Reader
from pubsub_cluster.readers.logs.exports import unwrapped
from tests.readers.reading import Read

WINDOWS = Path(__file__).parents[1] / "data" / "logs" / "windows"
AUDIT = "msg=audit(1767607200.000:7):"
ACCESS = '192.0.2.1 - - [05/Jan/2026:10:00:00 +0000] "GET /a?b=\\x22c HTTP/1.1" 200 - "-" "x \\"y\\""'
XML = "<Event><System><Channel>System</Channel></System><EventData>%s</EventData></Event>"


def read(data: str | bytes) -> tuple[list[dict[str, Any]], list[BadLine]]:
    bad: list[BadLine] = []
    file = io.BytesIO(data.encode() if isinstance(data, str) else data)
    return list(Reader(file, on_bad=bad.append, on_note=lambda _: None).events()), bad


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        (
            f'type=EXECVE {AUDIT} a0="CAFE" a1=612062 a2[0]=61 a2[1]=62',
            {"a0": "CAFE", "a1": "a b", "a2": "ab"},
        ),
        (
            f'type=SYSCALL {AUDIT} a0=40 key="k"\x1dSYSCALL=execve',
            {"a0": "40", "key": "k", "SYSCALL": "execve"},
        ),
        (f"node=n type=SERVICE_STOP {AUDIT} msg='unit=u res=ok'", {"node": "n", "unit": "u", "res": "ok"}),
        (f"----\ntime->Mon\ntype=PROCTITLE {AUDIT} proctitle=6C73002D6C", {"proctitle": "ls -l"}),
        (ACCESS, {"cs-uri-query": ['b="c', '/a?b="c'], "cs-user-agent": 'x "y"', "cs-referer": None}),
        (
            f"example.test:443 {ACCESS}",
            {"cs-host": "example.test:443", "c-ip": "192.0.2.1", "sc-status": 200},
        ),
        ("#Fields: a\n#Fields: b cs(User-Agent)\n- x+y", {"b": None, "cs-user-agent": ["x+y", "x y"]}),
        ("Jan  5 10:00:01 pc sshd[7]: a: b", {"program": "sshd", "hostname": "pc", "message": "a: b"}),
        ("<34>1 2026-01-05T10:00:01Z pc su - ID47 - text", {"program": "su", "message": "text"}),
        (XML % '<Data Name="A">\x01&#x2;</Data><Data Name="B"/>', {"A": "\ufffd\ufffd", "B": ""}),
        (XML % '<Data Name="Channel">Other</Data><Data>\n{"a": 1}\n</Data>', {"Channel": "System"}),
    ],
)
def test_log_formats_give_the_expected_fields(text: str, fields: dict[str, Any]) -> None:
    (event,), bad = read(text)
    assert not bad and {name: event.get(name) for name in fields} == fields


def test_bad_record_does_not_affect_others() -> None:
    good = XML % ""
    events, bad = read(good + good[:30] + XML % "&undefined;" + good + good[:30])
    assert len(events) == 2 and [each.line for each in bad] == [2, 3, 5]
    events, bad = read(f"{ACCESS}\nnoise\n{ACCESS}")
    assert len(events) == 2 and [each.line for each in bad] == [2]


def test_xml_events_span_chunks() -> None:
    events, bad = read((XML % f"<Data>{'x' * 10_000}</Data>") * 300)
    assert len(events) == 300 and not bad


def test_damaged_evtx_is_reported() -> None:
    pytest.importorskip("evtx")
    data = (WINDOWS / "native.evtx").read_bytes()
    for damaged in (data[:100], data[:5_000], data[:4_608] + b"\xff" * 200 + data[4_808:]):
        assert "EVTX" in str(read(damaged)[1][0].error)


@pytest.mark.parametrize(
    ("event_id", "ecs", "fields"),
    [
        (7, {"file.path": "a", "file.hash.md5": "ab"}, {"ImageLoaded": "a", "Hashes": "MD5=AB"}),
        (22, {"dns": {"answers": [{"data": "a"}, {"data": "b"}]}}, {"QueryResults": "a;b;"}),
        (10, {"process": {"executable": "a"}}, {"SourceImage": "a", "Image": None}),
        (13, {"registry.data": {"type": "SZ_DWORD", "strings": ["1"]}}, {"Details": "DWORD (0x00000001)"}),
        (
            3,
            {"network.direction": "egress", "destination.port": 1},
            {"Initiated": "true", "DestinationPort": 1},
        ),
    ],
)
def test_ecs_fields_are_restored(event_id: int, ecs: dict[str, Any], fields: dict[str, Any]) -> None:
    winlog = {"channel": "Microsoft-Windows-Sysmon/Operational", "event_id": event_id}
    event = unwrapped({"_index": "logs", "_source": {"winlog": winlog, **ecs}})
    assert {name: event.get(name) for name in fields} == fields


def test_evtx_is_read_past_damage_without_a_warning_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("evtx")
    data = (WINDOWS / "native.evtx").read_bytes()
    with monkeypatch.context() as patch:
        patch.delattr("warnings.catch_warnings")
        events, bad = read(data[:4_700] + b"\xff" * 20 + data[4_720:])
    assert events == read(data)[0][1:] and [each.line for each in bad] == [1]


@pytest.mark.parametrize("before", [0, 50, 5_000])
def test_a_run_of_zeros_does_not_make_a_log_binary(before: int) -> None:
    line = b"Mar  5 10:00:00 web1 sshd[7]: Failed password\n"
    read = Read(line * before + bytes(300) + line * 5, "auth.log")
    assert ([event["program"] for event in read.events], read.errors) == (["sshd"] * (before + 5), "")


@pytest.mark.parametrize("zero_count", [4_080, 1 << 20, 20_000_000])
@pytest.mark.parametrize("before", [0, 1])
def test_a_long_run_of_zeros_costs_no_line(before: int, zero_count: int) -> None:
    line = b"Mar  5 10:00:00 web1 sshd[7]: Failed password\n"
    read, clean = Read(line * before + bytes(zero_count) + line), Read(line * (before + 1))
    assert (read.events, read.numbers, read.errors) == (clean.events, clean.numbers, "")


@pytest.mark.parametrize("data", [b"DATA" + bytes(300), bytes(range(32)) * 9 + bytes(300)])
def test_binary_data_with_a_run_of_zeros_is_refused(data: bytes) -> None:
    assert "binary data" in Read(data).errors
