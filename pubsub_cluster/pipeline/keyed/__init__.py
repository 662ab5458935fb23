"""Keyed alerts on Spark; `pipeline.keyed.job` describes the steps of a micro-batch."""
