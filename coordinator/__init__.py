"""The coordinator: the process that owns the catalogue, serves the clients and schedules the workers.

The coordinator is the only writer of the catalogue, and runs one poll loop in one thread. Every client waits
during a turn of that loop, so the loop hands slow work to others: workers match events, the tuner builds the
index, threads commit to the disk, and `runner` divides the remaining long work into short steps.

An event passes through `transport`, `handlers.publish`, `events` and `scheduling`, and its matches go on to
`listeners` and `queues`. A rule passes through `subscriptions` and `storage`, and `tuning` later has it
indexed. Start with `server`.
"""
