"""Converts the arguments of the Python calls, and defines the results that they return.

The clients, `Engine` and `SharedIndex` share this code, so that they accept the same input and report results
and errors in the same way. Start with `encoding`, which prepares a batch of events, and `matches`, which
holds the result. `changes` does both jobs for changes of subscriptions.
"""
