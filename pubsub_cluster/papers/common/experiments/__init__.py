"""The common form of the papers' experiments, which ``pubsub-cluster reproduce FIGURE`` runs.

Start with `outcome`: each experiment returns an `Outcome` with CSV rows, a plot and verdicts on the paper's
claims. `noise` and `mechanisms` keep an unsound measurement from giving a verdict. `papers.figures` lists the
experiments. Each paper's ``claims`` module defines its claim ids, such as RR-54, and their pass criteria.
"""
