"""Gets an answer from a child process."""

import multiprocessing
from collections.abc import Callable

from pubsub_cluster.base.errors import CallerError


def answer_of_child(ask: Callable[[], object]) -> str:
    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)

    def run() -> None:
        try:
            writer.send(repr(ask()))
        except CallerError as error:
            writer.send(str(error))

    child = context.Process(target=run)
    child.start()
    try:
        return reader.recv() if reader.poll(30) else "no answer"
    finally:
        child.kill()
        child.join()
