"""Helper processes that a benchmark controls through a pipe."""

import contextlib
import multiprocessing
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

REPLY_WAIT_S_MAX, EXIT_WAIT_S_MAX = 600.0, 10.0


class Child(NamedTuple):
    """A running helper process."""

    pid: int
    pipe: Connection

    def send(self, message: object = True) -> None:
        """Send a command."""
        self.pipe.send(message)

    def receive(self) -> Any:
        """Return its next message; raise `EOFError` if it has exited."""
        if not self.pipe.poll(REPLY_WAIT_S_MAX):
            raise TimeoutError(f"process {self.pid} sent nothing for {REPLY_WAIT_S_MAX:.0f} s")
        return self.pipe.recv()


def _serve(target: Callable[..., None], arguments: tuple[Any, ...], pipe: Connection) -> None:
    with contextlib.suppress(EOFError, BrokenPipeError, ConnectionResetError):
        target(*arguments, pipe)


@contextlib.contextmanager
def child_process(target: Callable[..., None], *arguments: Any) -> Iterator[Child]:
    """Run ``target(*arguments, pipe)`` in a new interpreter. Closing the pipe ends it."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=_serve, args=(target, arguments, theirs), daemon=True)
    process.start()
    theirs.close()
    assert process.pid is not None
    try:
        yield Child(process.pid, ours)
    finally:
        ours.close()
        process.join(EXIT_WAIT_S_MAX)
        if process.is_alive():
            process.kill()
            process.join()
