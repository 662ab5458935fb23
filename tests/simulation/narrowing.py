"""An owner whose digest fails while its keys are updated, and who then narrows the rule.

Few runs are long enough to meet this by chance.
"""

import contextlib

from pubsub_cluster.base.errors import UnknownIdError

BATCHES = 2


async def narrow_during_lease(world, consumer):
    queue, calls = consumer.queue, consumer.calls
    items = await consumer.receive(max=100)
    for publisher in world.publishers:
        if items and publisher.tenant == queue.tenant:
            await publisher.publish(BATCHES)
    lowest = {}  # by rule: the value to leave out
    for item in sorted(items, key=lambda one: -one.event["v"]):
        lowest |= dict.fromkeys(item.ids, item.event["v"])
    for at, (name, above) in enumerate(lowest.items()):
        with contextlib.suppress(UnknownIdError):
            await calls.update(name, f"v > {above} AND n != -{1_000_000 + at}")
    await world.random.choice((calls.queue_nack, calls.queue_release))(queue.name, items)
