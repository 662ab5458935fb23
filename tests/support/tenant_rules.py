"""Rules of several tenants in one engine."""

import msgspec
import numpy as np

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import qualified, tenant_key
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.subscription import restricted
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch.payload import payload_from_columns, payload_from_documents
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.prepared import with_prepared
from pubsub_cluster.workers.matching.visibility import Visibility
from tests.support.matching_cases import rows_of_events


class Rules:
    """Pairs of a tenant and a rule, of which the first `built_count` are in a layout."""

    def __init__(self, rules, built_count, clauses_max=64):
        writer = CatalogueWriter.in_memory(4_096)
        catalogue = CatalogueReader.of(writer)
        self.engine, self.visibility = MatchEngine(catalogue), Visibility(catalogue)
        self.counts_after = []
        self.generation = int(built_count > 0)
        for handle, (tenant, rule) in enumerate(rules, 1):
            form = normalise(parse_text(rule), limits=Limits(clauses_max=clauses_max))
            writer.append(handle, str(handle), qualified(tenant, "owner"), restricted(form, tenant))
            self.counts_after.append(writer.counts())
            if handle == built_count:
                layout = build_layout(catalogue, writer.counts(), 0, None, 1)
                self.engine.attach_layout(1, with_prepared(catalogue, layout))
        self.counts = writer.counts()
        self.visibility.tenants.follow(self.counts.owners)
        self.engine.prepare(self.generation, self.counts, 0, 1, 0, len(rules))

    def match(self, tenants, events, form="rows"):
        if form == "columns":
            payload = payload_from_columns({name: [one[name] for one in events] for name in events[0]})
        else:
            payload = payload_from_documents("json", list(map(msgspec.json.encode, events)))
        batch = self.engine.read(*payload[:2], self.counts)
        if form == "decoded":
            batch = EventBatch.of_raw(batch.raw, batch.names)
        if set(tenants) != {"default"}:
            batch.set_tenants(np.array(list(map(tenant_key, tenants))))

        def keep(found):
            found = self.visibility.keep(found, self.counts, 0, 0, batch.refused)
            return found if batch.tenants is None else self.visibility.keep_tenants(found, batch.tenants)

        return rows_of_events(self.engine.match_batch(batch, self.generation, self.counts, keep=keep))
