"""Compares this project with other matchers and servers, on the same rules and events.

Start with `comparison`, in which the matchers take turns and their answers are checked. Each runs in its own
process and is timed from outside (`process`), so that one clock measures all of them. `services` and
`alternatives` compare a cluster with other servers, and `fetch` builds the peers.
"""
