"""The text of a CloudEvent in binary mode is read in its declared character set."""

import json

import pytest

from pubsub_cluster import EventError
from pubsub_cluster.readers.messages import decode_message


def data_of(body, content_type, prefix="ce-"):
    headers = {prefix + name: b"1" for name in ("specversion", "id", "source", "type")}
    (entry,) = decode_message(body, headers | {"content-type": content_type.encode()}, "auto", 999, 9).entries
    return json.loads(entry.text)["data"]


@pytest.mark.parametrize("prefix", ["ce-", "ce_"])
@pytest.mark.parametrize("charset", ["ISO-8859-1", '"windows-1252"', "UTF-16", "utf-8"])
def test_text_is_decoded_by_its_charset(prefix, charset):
    assert data_of("café".encode(charset.strip('"')), f"text/plain; Charset={charset}", prefix) == "café"


@pytest.mark.parametrize("charset", ["utf-8", "unknown", "punycode", "base64"])
def test_a_wrong_charset_is_refused_by_name(charset):
    with pytest.raises(EventError, match=f"charset.*{charset}"):
        data_of(b"caf\xe9" if charset == "utf-8" else b"cafe-", f"text/plain;charset={charset}")
