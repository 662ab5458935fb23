"""The process that compiles expensive expressions, and those of bulk loads, for `compiler.Compiler`.

A thread would not do: parsing and RE2's compiler both hold the interpreter lock.
"""

import argparse
import gc
import os
import signal
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NoReturn, TypeAlias

import msgspec
import zmq

from pubsub_cluster.base.budget import QuickBudget
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.vocabulary import NumberedForm
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader, compile_within_budget
from pubsub_cluster.system.process import MAINTENANCE_NICENESS, lower_priority, tie_to_parent

CPU_S_MAX = 30.0
"""A backstop for costs that the budget does not count."""
READY = b""
GC_THRESHOLD = 50_000  # a job's forms are freed before a collection would look at them


class Job(msgspec.Struct):
    """One expensive expression or a list of usual ones, and the schema to compile them for, all as JSON."""

    expression: bytes | list[bytes]
    schema: bytes
    limits: Limits


class Outcome(msgspec.Struct):
    """A normal form, or the reason why there is none."""

    form: NormalForm | None = None
    error: dict[str, Any] = {}


Linted: TypeAlias = tuple[NormalForm, bool]
"""A form, and whether the linter finds nothing in it."""


def answer(message: bytes) -> bytes:
    """Answer an encoded `Job` with an `Outcome`, or with a `Linted` or None for each of a list."""
    job = msgspec.msgpack.decode(message, type=Job)
    if isinstance(job.expression, list):
        return msgspec.msgpack.encode(list(map(_bulk_compiler(job.schema, job.limits), job.expression)))
    try:
        outcome = Outcome(compile_within_budget(job.expression, _schema(job.schema), job.limits))
    except PubSubError as error:
        outcome = Outcome(error=error.to_dict())
    return msgspec.msgpack.encode(outcome)


@lru_cache(1)
def _bulk_compiler(schema: bytes, limits: Limits) -> Callable[[bytes], Linted | None]:
    reader, linter, budget = (
        ExpressionReader(_schema(schema), limits),
        Linter(_schema(schema)),
        QuickBudget(limits),
    )
    quickly = budget.context().run

    def compiled(expression: bytes) -> Linted | None:
        budget.renew()
        try:
            form = quickly(reader.form_of, expression)
            # The coordinator numbers such a rule sooner than it would decode its form.
            return None if isinstance(form, NumberedForm) else (form, not linter.check(form, expression))
        except Exception:  # the coordinator compiles it again, and reports the error with its item
            return None

    return compiled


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
    gc.set_threshold(GC_THRESHOLD)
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
