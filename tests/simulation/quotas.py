"""A tenant's quotas: each refuses what exceeds it, and nothing else."""

from collections import defaultdict

from tests.simulation.violation import require

TENANT = "acme"  # the operator adds rules and receivers to the other
LIMITS = {"subscriptions": (3, 5), "event_rate": (15, 60), "durable_backlog": (10, 30)}


class Quotas:
    def __init__(self, chance, oracle, history):
        self.limits = {name: chance.choice(some) for name, some in LIMITS.items() if chance.random() < 0.15}
        self._oracle, self._history = oracle, history
        self._admitted = defaultdict(dict)  # the times of arrival, by run and batch
        self._backlogs = {}  # by batch: the least that the tenant held at its arrival

    def limit(self, tenant, name):
        return self.limits.get(name) if tenant == TENANT else None

    def arrived(self, batch):
        if self.limit(batch.tenant, "durable_backlog"):
            self._backlogs[batch] = self._least_backlog()

    def _least_backlog(self):
        return sum(one.certain_count() for one in self._oracle.queues_of(TENANT))

    def admitted(self, batch):
        """Check a batch as it first goes to a worker."""
        if limit := self.limit(batch.tenant, "durable_backlog"):
            count = min(self._backlogs[batch], self._least_backlog())
            require(count < limit, "a backlog quota refuses batches", batch, count, limit)
        if rate := self.limit(batch.tenant, "event_rate"):
            run_id, now_s = self._history.now
            admitted = self._admitted[run_id]
            admitted[batch] = batch.arrival.turn_s
            for since_s in admitted.values():
                # One that has not counted may have been refunded.
                count = sum(
                    len(one.events) for one, at_s in admitted.items() if at_s >= since_s and one.counted
                )
                require(count <= rate * (1 + now_s - since_s), "the event rate is kept", batch, count, rate)

    def refused(self, tenant, name, limit):
        oracle = self._oracle
        oracle.seen[f"quota {name}"] += 1
        require(self.limit(tenant, name) == limit, "only a tenant's own quota refuses", tenant, name, limit)
        if name == "durable_backlog":
            count = sum(len(one.deliveries.unsettled()) for one in oracle.queues_of(TENANT))
            # The backlog also has the notifications whose commit is under way.
            is_storing = any(one.tenant == TENANT and one.is_admitted for one in oracle.batches.values())
            require(count >= limit or is_storing, "a quota refuses only at its limit", name, count, limit)
        elif name == "subscriptions":
            require(self._rule_count() == limit, "a quota refuses only at its limit", name, limit)

    def check_rules(self):
        if limit := self.limits.get("subscriptions"):
            require(self._rule_count() <= limit, "the quota of subscriptions is kept", limit)

    def _rule_count(self):
        catalogue = self._oracle.catalogue
        return sum(one.tenant == TENANT for one in catalogue.at[catalogue.version].values())
