"""The process that compiles expensive expressions for `compiler.Compiler`.

A thread would not do: parsing and RE2's compiler both hold the interpreter lock.
"""

from __future__ import annotations

import argparse
import os
import signal
from functools import lru_cache
from typing import Any, NoReturn

import msgspec
import zmq

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import compile_within_budget
from pubsub_cluster.system.process import MAINTENANCE_NICENESS, lower_priority, tie_to_parent

CPU_S_MAX = 30.0
"""A backstop for costs that the budget does not count."""
READY = b""


class Job(msgspec.Struct):
    """An expression and the schema to compile it for, both as JSON."""

    expression: bytes
    schema: bytes
    limits: Limits


class Outcome(msgspec.Struct):
    """A normal form, or the reason why there is none."""

    form: NormalForm | None = None
    error: dict[str, Any] = {}


def answer(message: bytes) -> bytes:
    """Return the encoded `Outcome` of an encoded `Job`."""
    job = msgspec.msgpack.decode(message, type=Job)
    try:
        outcome = Outcome(compile_within_budget(job.expression, _schema(job.schema), job.limits))
    except PubSubError as error:
        outcome = Outcome(error=error.to_dict())
    return msgspec.msgpack.encode(outcome)


@lru_cache(1)
def _schema(encoded: bytes) -> Schema:
    return Schema.from_json(msgspec.json.decode(encoded))


def main() -> NoReturn:
    """Compile until the coordinator kills this process or dies."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--parent", type=int, required=True)
    options = parser.parse_args()
    tie_to_parent(options.parent)
    lower_priority(MAINTENANCE_NICENESS)
    socket = zmq.Context().socket(zmq.DEALER)
    socket.setsockopt(zmq.IDENTITY, f"c.{os.getpid()}".encode())
    socket.connect(options.endpoint)
    socket.send(READY)
    while True:
        message = socket.recv()
        signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)  # the signal ends the process
        socket.send(answer(message))


if __name__ == "__main__":
    main()
