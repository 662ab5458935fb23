"""Experiments of HTREE, by name."""

from pubsub_cluster.papers.common.experiments.outcome import Experiment
from pubsub_cluster.papers.htree.experiments import constraints, index, memory, shapes, sizes, upkeep
from pubsub_cluster.papers.htree.experiments.claims import CLAIMS

EXPERIMENTS: dict[str, Experiment] = {
    "htree-index": Experiment(index.run, CLAIMS, "cells, buckets and candidates (HTREE sections 3 and 4)"),
    "htree-4": Experiment(
        sizes.run_sizes, CLAIMS, "matching by subscriptions (HTREE figure 4)", sizes.sizes_verdicts
    ),
    "htree-5": Experiment(
        shapes.run_distributions,
        CLAIMS,
        "skewed values, converted (HTREE figure 5)",
        shapes.distribution_verdicts,
    ),
    "htree-6": Experiment(
        constraints.run_constraints,
        CLAIMS,
        "matching by constraints (HTREE figure 6)",
        constraints.timed_constraints,
    ),
    "htree-7": Experiment(
        constraints.run_rca, CLAIMS, "constraints by attributes (HTREE figure 7)", constraints.timed_rca
    ),
    "htree-8": Experiment(
        sizes.run_levels, CLAIMS, "matching by indexed attributes (HTREE figure 8)", sizes.levels_verdicts
    ),
    "htree-9": Experiment(
        sizes.run_cells, CLAIMS, "matching by cells (HTREE figure 9)", sizes.cells_verdicts
    ),
    "htree-10": Experiment(
        shapes.run_widths, CLAIMS, "matching by widths of ranges (HTREE figure 10)", shapes.width_verdicts
    ),
    "htree-11": Experiment(
        constraints.run_zipf, CLAIMS, "attributes by Zipf's law (HTREE figure 11)", constraints.timed_zipf
    ),
    "htree-12": Experiment(
        upkeep.run_insertion, CLAIMS, "insertion, fixed widths (HTREE figure 12)", upkeep.insertion_verdicts
    ),
    "htree-13": Experiment(
        upkeep.run_random_widths,
        CLAIMS,
        "insertion, random widths (HTREE figure 13)",
        upkeep.random_width_verdicts,
    ),
    "htree-14": Experiment(
        upkeep.run_deletion, CLAIMS, "deletion by indexed attributes (HTREE figure 14)", upkeep.timed_deletion
    ),
    "htree-15": Experiment(memory.run_memory, CLAIMS, "memory by subscriptions (HTREE figure 15)"),
    "htree-t3": Experiment(memory.run_table, CLAIMS, "bytes of a subscription (HTREE table 3)"),
}
