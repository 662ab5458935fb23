"""Runs the real coordinator in one process, under a seeded clock, network and disk. Start at `cluster`."""
