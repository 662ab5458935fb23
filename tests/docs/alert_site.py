"""The alert guides' settings, code and examples, and a simulated cluster to try them on."""

import re
import runpy
from contextlib import contextmanager
from types import SimpleNamespace

from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import ROOT, drain

MINUTE, HOUR, DAY = 60, 3_600, 86_400
START_S, WINTER = 20_000 * DAY, 180 * DAY


def guide(name):
    return (ROOT / f"docs/guides/{name}.md").read_text()


ROWS = {
    source: eval(f"dict({settings})")
    for source, settings in re.findall(r"^\| \[([a-z ]+)\].*\| `(key=.*)` \|$", guide("alerts"), re.MULTILINE)
}


def code_under(name, heading):
    return re.search(rf"# {heading}\n.*?```python\n(.*?)```", guide(name), re.DOTALL)[1]


def example(name):
    return SimpleNamespace(**runpy.run_path(str(ROOT / f"examples/{name}.py")))


class Site:
    """A cluster on an injected clock. By default, an event is current and has every row's key."""

    def __init__(self, cluster):
        self.cluster, self.client, self.now = cluster, cluster.client(), START_S
        self.wait(0)

    def create(self, source, rule=None, clear_when=None):
        self.client.queue_put(queue := source.split()[-1], **ROWS[source])
        if rule is not None:
            self.client.subscribe(rule, clear_when=clear_when, id=source, queue=queue)

    def wait(self, seconds):
        self.now += seconds
        self.client.publish([], at=self.now * 10**6)

    def send(self, *events, after=0):
        self.wait(after)
        shared = {row["key"]: "A" for row in ROWS.values()} | {"time": self.now}
        self.client.publish([shared | one for one in events], at=self.now * 10**6)

    def states(self, queue):
        return [one.state for one in drain(self.client, queue)]


@contextmanager
def new_site():
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        yield Site(cluster)
