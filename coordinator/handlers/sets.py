"""The `sets` request: the named sets of a tenant, or the members of one."""

from typing import Any

import orjson

from pubsub_cluster.base.tenants import check_label, qualified, tenant_of, unqualified
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.replies import Result
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.storage.details import Members

SLICED_ATTEMPTS = 2


def sets(registry: Registry, name: Any, tenant: str) -> Steps[Result[Any]]:
    """Return the size of each set by name or, with a `name`, the digests of its members by id."""
    if name is None:
        mine = sorted(key for key in registry.sets if tenant_of(key) == tenant)
        return {"result": {unqualified(key): len(registry.sets[key].digests) for key in mine}}
    key, attempt = qualified(tenant, check_label(name, "set")), 0
    while True:
        members, attempt = registry.sets.get(key, Members()), attempt + 1
        change_count, encoded = members.change_count, list[bytes]()
        for part in filter(None, members.digests.parts):
            # The reply shows one moment, so a set that keeps changing is at last read without a pause.
            if encoded and attempt <= SLICED_ATTEMPTS:
                yield None
                if registry.sets.get(key) is not members or members.change_count != change_count:
                    break
            encoded += b",", orjson.dumps(part)[1:-1]
        else:
            text = b"".join([b"{", *encoded[1:], b"}"])
            yield None
            return {"result": orjson.Fragment(text)}
