"""The coordinator's sockets to its clients (`frontend`) and to its child processes (`backend`).

One thread serves all clients, so sending never blocks, and `send_backlog` limits the bytes that may wait for
a slow peer. A client resends a request whose reply it has not seen. `reply_cache` and `command_replies` then
give it the first reply, so that the request is not carried out twice.

Start with `frontend`.
"""
