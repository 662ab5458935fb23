"""Operating-system services: child processes, priorities, memory and logging.

Start with `process`.
"""
