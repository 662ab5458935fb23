"""The handlers of requests that need more than a few lines of code.

A short handler stands beside its request's declaration in `coordinator.requests`. The longer handlers have
modules here, so that the declarations stay easy to survey. Start with `publish`, which every event passes.
"""
