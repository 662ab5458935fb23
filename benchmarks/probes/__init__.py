"""Instruments that benchmarks share: paced publishing, timelines, and probes of the disk and the machine.

The probes are controls: they tell a pause of the cluster from a pause of the hardware below it. Start with
`open_loop`, which publishes on a fixed schedule, so that a slow reply cannot hide the delay of later batches.
"""
