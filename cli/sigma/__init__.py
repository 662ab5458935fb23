"""The parts of other commands that concern Sigma rules. This package has no command of its own.

Start with `options`, which all commands that read Sigma rules share. `load` serves ``load --format sigma``,
and `publish` serves ``publish --sigma``. The rules are translated by `pubsub_cluster.sigma_rules`.
"""
