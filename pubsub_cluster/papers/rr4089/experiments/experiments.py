"""Experiments of RR-4089, by name."""

from pubsub_cluster.papers.common.experiments.outcome import Experiment
from pubsub_cluster.papers.rr4089.experiments import (
    analysis,
    drift,
    drift_verdicts,
    example,
    micro,
    parameters,
    sweep,
)
from pubsub_cluster.papers.rr4089.experiments.claims import CLAIMS

EXPERIMENTS: dict[str, Experiment] = {
    "rr4089-3a": Experiment(
        sweep.run_3a, CLAIMS, "time per event by subscriptions (RR-4089 figure 3a)", sweep.timed_verdicts
    ),
    "rr4089-3b": Experiment(
        parameters.run_operators,
        CLAIMS,
        "inequalities, W1 and W2 (RR-4089 figure 3b)",
        parameters.operator_verdicts,
    ),
    "rr4089-3c": Experiment(sweep.run_3c, CLAIMS, "memory by subscriptions (RR-4089 figure 3c)"),
    "rr4089-3d": Experiment(
        sweep.run_3d, CLAIMS, "loading by subscriptions (RR-4089 figure 3d)", sweep.timed_verdicts
    ),
    "rr4089-6.2.2": Experiment(
        parameters.run_domains,
        CLAIMS,
        "sizes of domains, predicates per subscription (RR-4089 section 6.2.2)",
        parameters.domain_verdicts,
    ),
    "rr4089-4a": Experiment(
        drift.run_schema,
        CLAIMS,
        "schemas change over 20 hours (RR-4089 figure 4a)",
        drift_verdicts.schema_verdicts,
    ),
    "rr4089-4b": Experiment(
        drift.run_skew,
        CLAIMS,
        "values get skewed over 20 hours (RR-4089 figure 4b)",
        drift_verdicts.skew_verdicts,
    ),
    "rr4089-3.1": Experiment(example.run, CLAIMS, "example 3.1, computed (RR-4089)"),
    "rr4089-kernels": Experiment(
        micro.run, CLAIMS, "loops and look-ups (RR-4089 sections 2.2.3, 3.1.1)", micro.verdicts
    ),
    "rr4089-analysis": Experiment(
        analysis.run,
        CLAIMS,
        "operation counts of the algorithms (RR-4089 sections 2.3, 3, 4, 6.1)",
        analysis.timed_verdicts,
    ),
}
