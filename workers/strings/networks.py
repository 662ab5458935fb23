"""Finds the CIDR networks that contain an IP address.

Two networks are either disjoint or nested. In a sorted table, the networks of an address are therefore among
the last one that starts at or before it, and those that enclose that one.
"""

import ipaddress
import socket
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4

_KEY_TYPE = "S22"
_IPV4_MAPPED = bytes(10) + b"\xff\xff"


class Networks(NamedTuple):
    """Networks by first address, each before those that it encloses."""

    first: npt.NDArray[np.bytes_]
    last: npt.NDArray[np.bytes_]
    enclosing: I4  # -1: none
    bit: I4

    @classmethod
    def of(cls, networks: Iterable[tuple[int, int, str]]) -> Networks:
        """Return the table of some (group, bit, network that parses)."""
        rows = []
        for group, bit, text in networks:
            network = ipaddress.ip_network(text, strict=False)
            start, host_bits = int(network.network_address), network.max_prefixlen - network.prefixlen
            ends = (
                _key(group, network.version, one.to_bytes(16))
                for one in (start, start + (1 << host_bits) - 1)
            )
            rows.append((next(ends), network.prefixlen, next(ends), bit))
        rows.sort()
        enclosing, unfinished = [], [-1]
        for at, (first, *_) in enumerate(rows):
            while len(unfinished) > 1 and rows[unfinished[-1]][2] < first:
                unfinished.pop()
            enclosing.append(unfinished[-1])
            unfinished.append(at)
        firsts, lasts = (np.array([row[column] for row in rows], _KEY_TYPE) for column in (0, 2))
        return cls(firsts, lasts, np.array(enclosing, np.int32), np.array([row[3] for row in rows], np.int32))

    def bits_of(self, group: int, text: bytes) -> list[int]:
        """Return the bits of a group's networks that an address lies in; none if the text is no address."""
        version, address = _address(text.decode())
        if not version:
            return []
        bits = self._bits_at(_key(group, version, address))
        if address.startswith(_IPV4_MAPPED):
            bits += self._bits_at(_key(group, 4, address[len(_IPV4_MAPPED) :]))
        return bits

    def _bits_at(self, key: bytes) -> list[int]:
        bits = []
        at = int(self.first.searchsorted(key, "right")) - 1
        while at >= 0:
            if key <= self.last.item(at):
                bits.append(self.bit.item(at))
            at = self.enclosing.item(at)
        return bits


def _key(group: int, version: int, address: bytes) -> bytes:
    # The version also comes last, because NumPy drops trailing zero bytes.
    return b"%b%c%b%c" % (group.to_bytes(4), version, address.rjust(16, b"\0"), version)


def _address(text: str) -> tuple[int, bytes]:
    """Return an address's IP version and bytes, or version 0 if the string is not an address.

    `inet_pton` accepts what `ipaddress` does, except IPv6 zones, and is ten times as fast.
    """
    version, family = (6, socket.AF_INET6) if ":" in text else (4, socket.AF_INET)
    try:
        return version, ipaddress.ip_address(text).packed if "%" in text else socket.inet_pton(family, text)
    except OSError, ValueError:  # a NUL, or what UTF-8 cannot write, is a ValueError
        return 0, b""
