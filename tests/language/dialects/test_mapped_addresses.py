"""An IPv4-mapped address is in IPv4 networks, except in the patterns of AWS."""

import pytest

from pubsub_cluster import Engine

CIDR = {"cidr": "10.0.0.0/8"}
RULES = {
    "v4": "ip IN_NETWORK '10.0.0.0/8'",
    "v6": "ip IN_NETWORK '::ffff:10.0.0.0/104'",
    "aws": {"dialect": "eventbridge", "filter": {"ip": [CIDR]}},
    "aws list": {"dialect": "eventbridge", "filter": {"ip": [CIDR, {"cidr": "12.0.0.0/8"}, "x"]}},
}
MATCHES = [
    ("10.1.2.3", ["aws", "aws list", "v4"]),
    ("::ffff:10.1.2.3", ["v4", "v6"]),
    ("::FFFF:a01:203", ["v4", "v6"]),
    ("::ffff:11.1.2.3", []),
    ("::10.1.2.3", []),
    (["::1", "10.1.2.3"], ["aws", "aws list", "v4"]),
    (["::ffff:10.1.2.3", "11.1.2.3"], ["v4", "v6"]),
]


@pytest.mark.parametrize("other_count", [0, 2_000])  # interpreted, and in the kernels
def test_mapped_address(other_count):
    engine = Engine()
    engine.subscribe_many({"id": id, "expr": rule} for id, rule in RULES.items())
    engine.subscribe_many({"expr": f"n = {number}"} for number in range(other_count))
    assert [(ip, sorted(engine.match({"ip": ip}))) for ip, _ in MATCHES] == MATCHES
