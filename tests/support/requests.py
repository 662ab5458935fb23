"""Carries out a request on some of a coordinator's components."""

from types import SimpleNamespace

from pubsub_cluster.coordinator.requests import check_request
from pubsub_cluster.coordinator.requests.declaration import Call


def handled(message, who, now_s=0.0, **parts):
    call = Call(SimpleNamespace(**parts), who, b"c", message, now_s, stop=None)
    return check_request(message).read(message.header).handle(call)
