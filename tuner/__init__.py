"""The tuner builds layouts (the matching index) from the catalogue and from statistics of the events.

Which index is fastest depends on the events as well as on the rules, so the tuner samples events and plans
with a cost model. Its choices affect only speed, never the matches. In a cluster it is a process with a low
priority, so that matching goes on during a build. `Engine` and the Spark jobs call the same builder.

`statistics` estimates selectivity, `model` describes the clauses, `planner` chooses hash tables and `packing`
writes the arrays. `multicast` groups subscribers, and `policy` says when to build. Start with `builder`, then
read `process`.
"""
