"""Turns matches into keyed alerts on Spark, by applying `pubsub_cluster.alerts` as the coordinator does.

Start with `job`, which lists the steps of a micro-batch. `backtest` has no state and no edited rules,
so it takes a faster way through the same transitions.

The state is kept in Parquet tables in the checkpoint (`state`), because Spark's stateful operators do not
fit. They run before ``foreachBatch`` with a function that is fixed at the start, so they cannot follow edited
rules.
"""
