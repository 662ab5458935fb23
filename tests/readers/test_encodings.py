"""Bytes that are not in the expected encoding are refused, never guessed."""

import io
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from pubsub_cluster import read_subscriptions
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.cli.rules.match import match
from pubsub_cluster.readers.formats import csv_rows
from pubsub_cluster.readers.messages import decode_message
from tests.readers.reading import Read


@pytest.mark.parametrize("encoding", ["cp1251", "shift_jis"])
@pytest.mark.parametrize(
    ("text", "numbers", "place"),
    [
        ('{"a": "x"}\n{"a": "Казань"}\n{"a": "y"}\n', [1, 3], "data:2"),
        ('k\t{"a": "x"}\nk\t{"a": "Казань"}\nk\t{"a": "y"}\n', [1, 3], "data:2"),
        ("a,b\nx,1\n Казань,2\ny,3\n", [2, 4], "data:3"),
        ("город,b\nx,1\n", [], "line 1"),
        ('[\n{"a": "x"},\n{"a": "Казань"},\n{"a": "y"}]', [1], "line 3"),
    ],
)
def test_invalid_bytes_cost_their_record(
    text: str, numbers: list[int], place: str, encoding: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)
    read = Read(text.encode(encoding))
    assert read.numbers == numbers and place in read.errors and "--encoding cp1252" in read.errors
    assert Read(text.encode(encoding), encoding=encoding).events == Read(text).events


def test_bytes_that_the_named_encoding_lacks_are_refused() -> None:
    read = Read(b'{"a": "\x81"}\n{"a": "\xe4"}\n', encoding="cp1252")
    assert read.events == [{"a": "ä"}] and "data:1: the line is not valid CP1252" in read.errors


def test_a_byte_order_mark_overrides_the_option() -> None:
    for encoding in ("utf-8-sig", "utf-16"):
        assert Read('{"a": "ä"}'.encode(encoding), encoding="cp1252").events == [{"a": "ä"}]


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf16_needs_its_mark(encoding: str) -> None:
    data = '{"a": 1}'.encode(encoding)
    assert f"--encoding {encoding}" in Read(data).errors
    with pytest.raises(EventError, match="byte order mark"):
        decode_message(data, [], None, 100, 10)


@pytest.mark.parametrize("text", ["a = 1\nb = 'ä'\n", "id,expr\n1,b = 'ä'\n", "- id: 1\n  expr: b = 'ä'\n"])
def test_rules_are_not_garbled(text: str) -> None:
    with pytest.raises(EventError, match="--encoding"):
        list(read_subscriptions(io.BytesIO(text.encode("cp1252"))))
    *_, last = read_subscriptions(io.BytesIO(text.encode("cp1252")), encoding="cp1252")
    assert last["expr"] == "b = 'ä'"


@pytest.mark.parametrize("encoding", ["utf-8", "cp1251"])
def test_match_applies_the_option_to_rules_that_are_not_utf8(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "rules.txt").write_bytes("city = 'Казань'\n".encode(encoding))
    arguments = ["--json", "--rules", str(tmp_path / "rules.txt"), "--encoding", "cp1251", "-"]
    result = CliRunner().invoke(match, arguments, "city,n\n Казань,1\n".encode("cp1251"))
    assert result.exit_code == 0 and '"rule_id"' in result.stdout


@pytest.mark.parametrize("encoding", [None, "cp1252"])
@pytest.mark.parametrize(
    ("line", "name", "options"),
    [
        (b"Jan 12 06:25:43 web1 sshd[812]: %b", "message", {}),
        (b'192.0.2.1 - - [05/Jan/2026:10:00:01 +0000] "GET / HTTP/1.1" 200 1 "-" "%b"', "cs-user-agent", {}),
        (b"%b", "message", {"format": "text"}),
    ],
)
def test_a_stray_byte_in_a_log_is_replaced(
    line: bytes, name: str, options: Any, encoding: str | None
) -> None:
    read = Read(b"\n".join(line % user for user in (b"root", b"ren\x81e")), encoding=encoding, **options)
    assert ([event[name] for event in read.events], read.errors) == (["root", "ren\ufffde"], "")
