"""Which addresses and headers a webhook may use. Nothing here touches the network.

Errors never quote a URL or a header's value, because both may hold credentials.
"""

import re
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from urllib.parse import urlsplit

from pubsub_cluster.base.errors import CallerError, StartError
from pubsub_cluster.protocol.queues import Webhook

HEADERS_BYTES_MAX = 16_384
RESERVED_HEADERS = re.compile(
    "webhook-.*|host|content-length|content-encoding|transfer-encoding|connection|keep-alive|upgrade|expect|"
    "te|trailer",
    re.IGNORECASE,
)
# What `is_global` accepts in some Python version, but is not a host on the internet.
NOT_PUBLIC = tuple(
    map(
        ip_network,
        (
            "192.0.0.0/24",  # protocol assignments
            "192.88.99.0/24",  # 6to4 relays
            "168.63.129.16/32",  # Azure's platform services
            "2001::/23",  # protocol assignments, including Teredo
            "2002::/16",  # 6to4
            "3fff::/20",  # documentation
        ),
    )
)
GLOBAL_UNICAST = IPv6Network("2000::/3")
NAT64 = IPv6Network("64:ff9b::/96")
ISATAP_MARKS = (b"\x00\x00\x5e\xfe", b"\x02\x00\x5e\xfe")
_HOST_NAME = re.compile(r"([a-z0-9_-]+\.)*(?!(\d+|0x[0-9a-f]*)$)[a-z0-9_-]+")  # not 127.1 or 0x7f000001
_HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_HEADER_VALUE = re.compile(r"[\t -~]*")


class AddressPolicy:
    """Allows public addresses, and the networks and host names in `allow`; raises `StartError` for others."""

    def __init__(self, allow: Iterable[str] = ()) -> None:
        self._networks: list[IPv4Network | IPv6Network] = []
        self._names: set[str] = set()
        for entry in allow:
            if not isinstance(entry, str):
                raise _invalid_entry(entry)
            try:
                self._networks.append(ip_network(entry))
            except ValueError:
                if (name := _host_name(entry)) is None:
                    raise _invalid_entry(entry) from None
                self._names.add(name)

    def allows(self, host: str, address: str) -> bool:
        """Return whether a URL with this host may connect to this numeric address."""
        try:
            found = ip_address(address)
        except ValueError:
            return False
        if isinstance(found, IPv6Address):
            found = found.ipv4_mapped or found
        is_listed = _host_name(host) in self._names or any(found in network for network in self._networks)
        return is_listed or _is_public(found)

    def check(self, webhook: Webhook) -> None:
        """Raise `CallerError` for a webhook that can never work. Host names are checked when connecting."""
        host = _host_of(webhook.url)
        if _host_name(host) is None and not self.allows(host, host):
            raise CallerError(
                "the webhook's address is not public",
                seen=host,
                remedy="An operator can allow it with `start --webhook-allow`, the setting `webhook_allow`.",
            )
        _check_headers(webhook.headers)


def _is_public(address: IPv4Address | IPv6Address) -> bool:
    if isinstance(address, IPv6Address):
        embedded = IPv4Address(address.packed[12:])
        if address in NAT64:
            return _is_public(embedded)
        if address not in GLOBAL_UNICAST:
            return False
        if address.packed[8:12] in ISATAP_MARKS and not _is_public(embedded):
            return False
    return address.is_global and not address.is_multicast and not any(address in one for one in NOT_PUBLIC)


def _host_name(text: str) -> str | None:
    """Return a host name in the form in which it is compared, or None if it is not one."""
    name = text.lower().removesuffix(".")
    try:
        name = name.encode("idna").decode()
    except UnicodeError:
        return None
    return name if _HOST_NAME.fullmatch(name) else None


def _host_of(url: str) -> str:
    if not url.isprintable() or " " in url or "\\" in url:
        raise _invalid_url("it has a space, a backslash or a control character")
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
        if _host_name(host) is None:
            ip_address(host)
    except ValueError:
        raise _invalid_url("it lacks a valid host or port") from None
    if parts.scheme not in ("http", "https"):
        raise _invalid_url("its scheme is not http or https")
    if "@" in parts.netloc:
        raise CallerError(
            "the webhook's URL has a user name or password", remedy="Put an `Authorization` in `headers`."
        )
    if port == 0:
        raise _invalid_url("its port is 0")
    return host


def _check_headers(headers: Mapping[str, str]) -> None:
    for name, value in headers.items():
        if not _HEADER_NAME.fullmatch(name):
            raise CallerError(
                "a webhook header has an invalid name", remedy="Use letters, digits and hyphens."
            )
        if RESERVED_HEADERS.fullmatch(name):
            raise CallerError("a webhook cannot set this header", seen=name, remedy="Remove it.")
        if not _HEADER_VALUE.fullmatch(value):
            raise CallerError(
                "a webhook header has an invalid value", seen=name, limit="printable ASCII on one line"
            )
    if (size_bytes := sum(map(len, [*headers, *headers.values()]))) > HEADERS_BYTES_MAX:
        raise CallerError("the webhook's headers are too large", seen=size_bytes, limit=HEADERS_BYTES_MAX)


def _invalid_url(reason: str) -> CallerError:
    return CallerError(
        f"the webhook's URL is invalid: {reason}", remedy="Give one like https://example.com/hook."
    )


def _invalid_entry(entry: object) -> StartError:
    return StartError(
        "invalid entry in `webhook_allow`",
        seen=entry,
        limit="a network, an address or a host name, without a port",
        remedy="For example: 10.0.0.0/8, 127.0.0.1 or hooks.internal.",
    )
