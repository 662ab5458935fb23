"""Declares every client request once, with its fields, its reply, the rights that it needs and its handler.

`coordinator.routing` checks and dispatches requests by these declarations, so no handler has to repeat the
common checks. `declaration` says what a declaration consists of, and the requests are grouped into modules by
subject. Long handlers are in `coordinator.handlers`.

To add a request, follow `Search`, or `Forget` for a request that changes something:

1. Name it in `Op` in `protocol.messages`, give its reply a type in `protocol.replies`, and declare it here.
   If its work grows with what is stored, make the handler a generator that yields after each short step.
2. Choose its `Effect`, which decides what a resend does. If it stores something, reply only after the write,
   and add it to ``tests/integration/storage/test_resent_requests.py``.
3. Write the call as a coroutine in `client.operations`, and add its blocking form to `Client`.
4. Add it to the table of ops in ``docs/reference/protocol.md``. The tests of access, of wrong values and of
   the turns' bounds, and the simulation, fail until they send it too.
"""

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.coordinator.requests import (
    connection,
    events,
    inspection,
    listeners,
    operations,
    queues,
    subscriptions,
)
from pubsub_cluster.coordinator.requests.declaration import Declaration, declarations
from pubsub_cluster.coordinator.requests.fields import ENVELOPE
from pubsub_cluster.protocol.messages import REQUEST_ID_SIZE_MAX, Message, Op, check_field_names

DECLARATIONS = declarations(connection, events, inspection, listeners, operations, queues, subscriptions)


def check_request(message: Message) -> Declaration:
    """Return a request's declaration, after checking its id and the names of its fields.

    Raises
    ------
    ProtocolError
        No request id, an unknown op (the remedy lists the known ones), a missing or an unknown field.
    """
    if not message.request:
        raise ProtocolError("the field `request` is missing", remedy="Give each request a unique id.")
    if len(message.request) > REQUEST_ID_SIZE_MAX:
        raise ProtocolError(
            "the field `request` is too long", seen=len(message.request), limit=REQUEST_ID_SIZE_MAX
        )
    if (declared := DECLARATIONS.get(message.op)) is None:
        raise ProtocolError("no such op", seen=message.op, remedy=f"Valid ops: {', '.join(Op)}.")
    names = message.header.keys() - ENVELOPE
    if names - declared.fields.optional != declared.fields.required:
        check_field_names(f"a {message.op} request", names, declared.fields)
    return declared
