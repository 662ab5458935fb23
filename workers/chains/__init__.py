"""Answers a task about crowded keys with runs (`shm.buffers.match_runs`) instead of every match.

`grouping` sorts the events into chains. If nobody needs every match, `ladder` then finds the changes of most
events, and only the others are matched. `run_finder` makes runs of both.
"""
