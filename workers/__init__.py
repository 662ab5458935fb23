"""The worker process and the matching engine that it runs.

Start with `loop`, then `tasks` and `matching.engine`.
"""
