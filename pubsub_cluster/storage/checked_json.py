"""Writes and reads JSON objects that carry a checksum of their other members.

Damage can leave a file valid JSON with a wrong value, which only a checksum reveals. The checksum covers the
values, not their spacing or order. To edit such a file by hand, delete the checksum's member.
"""

import zlib
from typing import Any

import msgspec

CHECKSUM_KEY = "checksum"


def encode_checked(value: object) -> bytes:
    """Return a struct or dictionary as JSON, with a checksum."""
    members = msgspec.json.decode(msgspec.json.encode(value))
    return msgspec.json.encode({**members, CHECKSUM_KEY: _checksum(members)})


def decode_checked(text: bytes, is_required: bool = True) -> dict[str, Any]:
    """Return the members without the checksum, which may be absent unless `is_required`.

    Raises
    ------
    ValueError
        The text is not a JSON object, or its checksum is wrong.
    """
    try:
        members = msgspec.json.decode(text, type=dict[str, Any])
    except msgspec.DecodeError as error:
        raise ValueError(str(error)) from None
    if is_required or CHECKSUM_KEY in members:
        stored = members.pop(CHECKSUM_KEY, None)
        if stored != (found := _checksum(members)):
            raise ValueError(f"its checksum is {found}, expected {stored}")
    return members


def _checksum(members: dict[str, Any]) -> str:
    return f"{zlib.crc32(msgspec.json.encode(members, order='sorted')):08x}"
