"""Wraps the services of the operating system: child processes, priorities, memory, files and logging.

Only this package asks which system it runs on, so the other packages need no cases for Linux, macOS and
Windows. Start with `process`, which sets up a process of a cluster. `platforms` says what runs on each
system.
"""
