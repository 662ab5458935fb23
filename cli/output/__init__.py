"""Presents the results of commands in a terminal: tables, numbers, times and progress.

Start with `render`, whose pure functions turn values into lines. Everything is printed through `terminal`, so
that users' text cannot control the terminal.
"""
