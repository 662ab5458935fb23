"""The rules and events that several benchmarks share, and the oracle that checks their matches.

Start with `conditions`, which represents rules in a form that can be spelled for any matcher. `oracle` shares
no code with the systems that it checks, so it cannot share their mistakes.
"""
