"""The encoding of the standard streams."""

import io
import sys

import pytest

from pubsub_cluster.system import streams


@pytest.mark.parametrize(("encoding", "written"), [("ascii", "ë€".encode()), ("latin-1", b"\xeb\\u20ac")])
def test_any_text_can_be_printed(monkeypatch: pytest.MonkeyPatch, encoding: str, written: bytes) -> None:
    monkeypatch.setattr(streams, "IS_WINDOWS", False)
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(output := io.BytesIO(), encoding))
    monkeypatch.setattr(sys, "stderr", io.StringIO())
    streams.write_utf8()
    print("ë€", end="", flush=True)
    assert output.getvalue() == written
