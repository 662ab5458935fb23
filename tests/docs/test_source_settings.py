"""Each row of the alerts guide's table of sources, run on a history of its kind."""

import pytest

from tests.docs.alert_site import ROWS
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

MIDNIGHT_S, DAY = 20_000 * 86_400, 1_440

# By the minute of their arrival: the events' values by their own minutes, and the values that are then told.
# Those above 8 match, and a minus marks a clearing.
HISTORIES = {
    "listings": {0: ({1: 9, 3: 11, 2: 10}, []), 481: ({}, [11]), 500: ({4: 1, 5: 12}, []), 2 * DAY: ({}, [])},
    "prices": {0: ({0: 9}, [9]), 90: ({1: 8, 2: 10, 3: 8, 70: 11, 71: 12}, [11]), 200: ({3: 8, 200: 13}, [])},
    "periodic sensors": {
        60: ({0: 9, 20: 10, 30: 11, 40: 4, 60: 12}, [11, -4]),
        120: ({70: 4, 120: 4}, []),
        180: ({-DAY: 13}, []),
        210: ({30 - DAY: 13}, []),
        240: ({60 - DAY: 13}, []),
        270: ({90 - DAY: 14}, [14]),
    },
    "only changes": {
        0: ({0: 9}, []),
        4: ({3: 1, 4: 10}, []),
        8: ({3: 1}, []),
        9: ({}, [10]),
        60: ({60: 2}, [-2]),
    },
    "geofences": {0: ({0: 9}, [9]), 5: ({5: 10}, []), 6: ({4: 1}, []), 9: ({9: 2}, [-2])},
    "fleets": {0: ({0: 9}, []), 60: ({}, []), 90: ({90: 10}, [])},
    "heartbeats": {
        0: ({0: 9}, []),
        14: ({14: 10}, []),
        20: ({14: 10}, []),
        28: ({28: 1}, []),
        29: ({}, [10]),
        90: ({90: 11}, [-11]),
    },
}


@pytest.mark.long
@pytest.mark.parametrize("source", sorted({*ROWS, *HISTORIES}))
def test_the_settings_send_the_right_messages(source):
    settings = ROWS[source]
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        client = cluster.client()
        client.queue_put("q", **settings)
        client.subscribe("v > 8", queue="q")
        for minute, (values, expected) in HISTORIES[source].items():
            events = [
                {settings["key"]: 1, "version": own, "time": MIDNIGHT_S + 60 * own, "v": v}
                for own, v in values.items()
            ]
            client.publish(events or [{}], at=(MIDNIGHT_S + 60 * minute) * 10**6)
            told = [one.event["v"] * (-1 if one.state == "cleared" else 1) for one in drain(client, "q")]
            assert told == expected, minute


@pytest.mark.long
@pytest.mark.parametrize("outage_steps", [4, 12, 13, 14, 15, 60])
def test_no_outage_reports_a_healthy_device_of_a_fleet(outage_steps):
    """Ten devices send every five minutes, in steps of 30 seconds."""
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        client = cluster.client()
        client.queue_put("q", **ROWS["fleets"])
        client.subscribe("v > 8", queue="q")
        for step in range(30 + outage_steps):
            event = {} if 10 <= step < 10 + outage_steps else {"device": step % 10, "time": step, "v": 9}
            client.publish([event], at=(MIDNIGHT_S + 30 * step) * 10**6)
        assert not drain(client, "q")
