"""Reproductions of the papers' experiments: ``pubsub-cluster reproduce FIGURE``.

Start with `figures.FIGURES`. Each experiment returns an `outcome.Outcome`: CSV rows, a plot and verdicts.
Claim ids such as RR-54, and their pass criteria, are defined in each paper's ``claims`` module.
"""
