"""Benchmarks that only a checkout needs. They use the runner in `pubsub_cluster.papers.common.measuring`."""
