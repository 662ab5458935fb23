"""The messages of an alarm queue in a comparable form."""

from tests.support.queue_items import drain


def told(client, name="q"):
    return [(one.state, *one.ids, one.event.get("v")) for one in drain(client, name)]
