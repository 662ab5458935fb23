"""The *retainer*: the process that keeps events for a time, and matches new subscriptions against them.

A subscription can so find events that were published before it, while their ``valid_until`` has not passed.
This reverses the usual problem, because one rule meets many events, so the events are stored in columns. It
is a process of its own, for which only the replies to new subscriptions wait.

Start with `process`.
"""
