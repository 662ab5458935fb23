"""What the papers share: matching, workloads, measuring and the form of an experiment."""
