"""Slow, plain evaluators, which show what an expression means.

They use no index and no kernels, so tests can take them as the oracle for the fast engines. They also explain
to users why an event matched or did not. Start with `naive`, on which `explain` builds.
"""
