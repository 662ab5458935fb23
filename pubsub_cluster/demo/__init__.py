"""The data of the flights demo: a year of real flights as events, and generated alerts as subscriptions.

The command itself is in `cli.demo`. The data has its own package because benchmarks use it too. Start with
`dataset` for the events, and then read `alerts` for the subscriptions and `stream` for publishing.
`flights_job` prepares the same events on Spark.
"""
