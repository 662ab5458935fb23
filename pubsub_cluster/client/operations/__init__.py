"""The client's calls, written once as coroutines for both the blocking and the asyncio client.

A call builds its request and interprets the reply, and waits only inside the session. The blocking session
never suspends, so `client.blocking` can run the same coroutines without an event loop. This needs neither
generated source nor greenlets.

Start with `calls`.
"""
