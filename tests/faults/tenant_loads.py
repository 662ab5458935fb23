"""The same load in three tenants at once, each checked by its own model.

All use the same ids, owners, publishers and batch ids, so whatever crosses between them is a wrong answer.
"""

import random
from collections import Counter
from collections.abc import Mapping

from catalogue_model import EVENTS, EXPRESSIONS, CatalogueModel, random_events, random_expressions, truth_of
from load import PATIENCE_S, Load

from pubsub_cluster import Cluster
from pubsub_cluster.protocol.access import Role


def tenant_loads(
    cluster: Cluster, tcp_endpoint: str, draw: random.Random, kills: Mapping[str, int], violations: list[str]
) -> list[Load]:
    """Create accounts; return loads for the owner, an account over TCP and a token on the local socket."""
    with cluster.client(timeout_s=PATIENCE_S) as owner:
        remote, local = (owner.account_add(name, tenant=name, roles=Role) for name in ("remote", "local"))
        owner.quota("remote", subscriptions=1_000_000)  # never reached, but its bookkeeping runs
    logins = {
        "default": {},
        "remote": {"endpoint": tcp_endpoint, "credentials": remote},
        "local": {"token": local["token"]},
    }
    expressions, events = random_expressions(draw, EXPRESSIONS), random_events(draw, EVENTS)
    truth = truth_of(expressions, events)
    return [
        Load(
            cluster.data_dir,
            CatalogueModel(truth, violations),
            expressions,
            [{**event, "of": tenant} for event in events],
            kills,
            login,
        )
        for tenant, login in logins.items()
    ]


def total_counts(loads: list[Load]) -> Counter[str]:
    """Return the counts of all tenants together."""
    in_doubt = Counter({"answers in doubt, settled": sum(load.model.in_doubt for load in loads)})
    return sum((load.counts for load in loads), in_doubt)
