"""The worker process, and the matching engine that it runs.

A worker gets a task from the coordinator, reads the batch from shared memory, matches it against one shard of
the index, and writes the result back to shared memory. All of its state can be rebuilt, so a worker that dies
is replaced and its tasks are run again. `Engine`, `SharedIndex` and the Spark jobs use the same engine.

A batch passes through `events`, `encoding`, and then `matching` and `delta`. These packages prepare arrays
for the compiled loops in `kernels`. Start with `loop`, then read `tasks` and `matching.engine`.
"""
