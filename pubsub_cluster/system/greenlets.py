"""Support for a process in which gevent has replaced threads with greenlets.

A lock that was made before the patching, as with ``gunicorn --preload``, knows nothing of greenlets. Code
that holds one must therefore not let another greenlet run. Starting a `threading.Thread` or a child process
does, and so does sleeping.
"""

import _thread
import os
import select
import sys
import threading
from collections.abc import Callable
from typing import Any


def threads_are_greenlets() -> bool:
    """Return whether gevent has patched `threading` by now."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def start_daemon(name: str, target: Callable[..., object], *arguments: Any) -> None:
    """Start a daemon thread, also while holding a lock; raises `RuntimeError` if none can start."""
    if threads_are_greenlets():  # unlike `Thread.start`, this does not wait for the greenlet to run
        _thread.start_new_thread(target, arguments)
    else:
        threading.Thread(target=target, args=arguments, name=name, daemon=True).start()


def start_native_thread(target: Callable[[], object]) -> None:
    """Run a call that would block all greenlets; raises `RuntimeError` if no thread can start."""
    if sys.is_finalizing():
        raise RuntimeError("the interpreter is ending")
    monkey = sys.modules.get("gevent.monkey")
    start = monkey.get_original("_thread", "start_new_thread") if monkey else _thread.start_new_thread
    start(target, ())


def unpatched_select(name: str) -> Any:
    """Return a member of `select`, from which gevent removes epoll and kqueue."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(select, name) if monkey is None else monkey.get_original("select", name)


def yield_until_ready(descriptor: int, timeout_s: float) -> None:
    """Let other greenlets run until `descriptor` is readable, for at most `timeout_s`."""
    descriptor = os.dup(descriptor)  # another greenlet may close it meanwhile
    try:
        poll = select.poll()  # gevent's own
        poll.register(descriptor, select.POLLIN)
        poll.poll(1_000 * timeout_s)
    finally:
        os.close(descriptor)
