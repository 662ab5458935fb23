"""Instruments that benchmarks share: paced publishing, timelines, and probes of the disk and the machine."""
