"""Experiments of LESUB, by name."""

from pubsub_cluster.papers.common.experiments.outcome import Experiment
from pubsub_cluster.papers.lesub.experiments import (
    insertion,
    ratios,
    schema,
    times,
    trees_costs,
    trees_hanson,
    trees_neon,
    trees_network,
    trees_paths,
    workers,
)
from pubsub_cluster.papers.lesub.experiments.claims import CLAIMS
from pubsub_cluster.papers.rr4089.experiments.claims import CLAIMS as RR_CLAIMS

EXPERIMENTS: dict[str, Experiment] = {
    "lesub-time": Experiment(
        times.run,
        CLAIMS,
        "processing and execution time against the number of subscriptions (LESUB)",
        times.timed_verdicts,
    ),
    "lesub-ratio": Experiment(
        ratios.run, CLAIMS, "the ratio of nonequality predicates, 0 included (LESUB)", ratios.timed_verdicts
    ),
    "lesub-insertion": Experiment(
        insertion.run, CLAIMS, "time of an insertion (LESUB)", insertion.timed_verdicts
    ),
    "lesub-workers": Experiment(
        workers.run, CLAIMS, "clusters partitioned across workers; event types (LESUB, outlook)"
    ),
    "lesub-schema": Experiment(
        schema.run, CLAIMS, "valid events, extensions of the schema, hierarchies (LESUB, event model)"
    ),
    "lesub-trees": Experiment(
        trees_paths.run,
        CLAIMS,
        "the trees of Gough and of Aguilera: nodes, paths and time per event (LESUB)",
        trees_paths.timed_verdicts,
    ),
    "lesub-hanson": Experiment(
        trees_hanson.run,
        CLAIMS,
        "Hanson's trees: candidates, the least selective predicate, insertion (LESUB)",
        trees_hanson.decide,
    ),
    "lesub-neon": Experiment(
        trees_neon.run, CLAIMS, "NEON's tables: rows and operations, two event types (LESUB)"
    ),
    "lesub-costs": Experiment(
        trees_costs.run,
        CLAIMS,
        "bytes, evaluations and insertions of Gough's tree and of counting (LESUB)",
        trees_costs.decide,
    ),
    "rr4089-54": Experiment(
        trees_network.run,
        RR_CLAIMS,
        "bytes and insertions of test networks (RR-4089, section 5)",
        trees_network.timed_verdicts,
    ),
}
