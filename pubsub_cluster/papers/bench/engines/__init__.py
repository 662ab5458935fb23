"""The baseline matchers with which ``bench`` compares the product. Each is built from a workload's `Rules`.

They take turns with the product in one process, so that both meet the same conditions, and they are verified
in every timed pass. A baseline raises `UnsupportedWorkload` for a workload that it cannot handle. Start with
`scan`, the simplest.
"""
