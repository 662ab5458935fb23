"""The compared systems and the configuration that each peer gets on each workload."""

import functools
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from benchmarks.peers import fetch, news, regex_driver, rules, searches
from benchmarks.peers.process import UNLIMITED_S
from benchmarks.workloads.conditions import Rule, expression
from pubsub_cluster.papers.common.measuring.record import ROOT

DRIVER = "benchmarks/peers/driver.py"
SYSTEMS = ("engine", "cluster", "event-ruler", "quamina", "lucene-monitor", "re2-filter", "hyperscan")
ENGINE, CLUSTER, RULER, QUAMINA, LUCENE, RE2_FILTER, HYPERSCAN = SYSTEMS
NEWS = ("NEWS", "NEWS-BOOLEAN")
PEERS = {
    "WORDS": (LUCENE,),
    "MARKETPLACE": (LUCENE,),
    **dict.fromkeys(NEWS, (LUCENE,)),
    "AGENTS": (RE2_FILTER, HYPERSCAN),
    "AGENTS-SHORT": (RE2_FILTER, HYPERSCAN),
    "LOGS": (),
    "ADS": (),
}
"""The peers that have a workload's operators, where these are not event-ruler and quamina."""
RULER_VARIANTS = tuple(
    f"{RULER}:{options}"
    for options in ("default", "reuse", "unstructured", "reuse+unstructured", "flat", "reuse+flat")
)
LUCENE_VARIANTS = tuple(f"{LUCENE}:{passes}+{batch}" for passes in (1, 2, 3) for batch in (100, 1_000))
"""The presearcher's passes, and the documents in a batch."""
LUCENE_BEST = "2+1000"
VARIANTS = RULER_VARIANTS + LUCENE_VARIANTS
BASELINES = {ENGINE: "baseline engine", CLUSTER: "baseline cluster"}
RULER_BEST = {"SERVICE": "reuse+unstructured", "WEBHOOKS-WIDE": "default"}
"""The variant that matches fastest, where it is not ``unstructured``; ``--survey`` compares them."""
SELECTIVE_KEY = {"SERVICE": "service", "WEBHOOKS": "repository", "WEBHOOKS-WIDE": "repository"}
"""Both peers test fields in name order, and are far faster when the selective one sorts first."""


class System(NamedTuple):
    """How to start a system and how to write its input."""

    name: str
    command: tuple[str, ...]
    spell: Callable[[Rule], bytes | None] = expression
    renamed_key: str = ""
    turn_budget_s: float = 0.4
    is_exact: bool = True  # otherwise its differences from the expected matches are counted

    @property
    def is_cluster(self) -> bool:
        """Whether it is a cluster, of this checkout or another."""
        return self.command[-1] == CLUSTER

    @property
    def is_java(self) -> bool:
        """Whether it runs on the JVM."""
        return self.command[0] == "java"

    @property
    def can_change(self) -> bool:
        """Whether it can add a rule without compiling all others again."""
        return self.name not in (RE2_FILTER, HYPERSCAN)

    def of_checkout(self, checkout: Path) -> System:
        """Return `ENGINE` or `CLUSTER` as another checkout of this project has it."""
        driver = (sys.executable, "-P", str(driver_of(checkout)), self.name)
        command = ("env", f"PYTHONPATH={checkout.resolve()}", *driver)
        return self._replace(name=BASELINES[self.name], command=command)

    def adapt(self, document: bytes) -> bytes:
        """Rename the selective key of a pattern or event so that it sorts first."""
        key = self.renamed_key.encode()
        return document.replace(b'"%s":' % key, b'"_%s":' % key) if key else document


def driver_of(checkout: Path) -> Path:
    """Return the script that drives a checkout's `Engine` and cluster."""
    return checkout.resolve() / DRIVER


def peers_of(workload: str) -> tuple[str, ...]:
    """Return the peers that can express a workload's rules."""
    return PEERS.get(workload, (RULER, QUAMINA))


def can_run(name: str, workload: str) -> bool:
    """Return whether a system has the operators of a workload."""
    return name.partition(":")[0] in (ENGINE, CLUSTER, *peers_of(workload))


def configure(name: str, workload: str) -> System:
    """Return one of `SYSTEMS` or `VARIANTS` set up for a workload, building its driver if necessary."""
    if name in (ENGINE, CLUSTER):
        driver = (sys.executable, "-P", str(driver_of(ROOT)), name)
        if workload == "EVENTBRIDGE":
            return System(name, driver, functools.partial(rules.pattern, rules.RULER_OPERATORS))
        if workload in NEWS:
            return System(name, driver, news.expression)
        return System(name, driver, searches.expression if workload == "MARKETPLACE" else expression)
    if name in (RE2_FILTER, HYPERSCAN):
        accepts = regex_driver.hyperscan_accepts if name == HYPERSCAN else bool
        # As a script, so that its memory does not include this package.
        driver = (sys.executable, "-P", regex_driver.__file__, name)
        return System(name, driver, functools.partial(rules.regex, accepts))
    if name.startswith(LUCENE):
        options = name.partition(":")[2] or LUCENE_BEST
        command = (*fetch.java_command("lucene"), workload, *options.split("+"))
        if workload in NEWS:  # part of a round could miss the few long articles
            return System(name, command, news.form, turn_budget_s=UNLIMITED_S, is_exact=False)
        spell = searches.form if workload == "MARKETPLACE" else rules.phrase
        return System(name, command, spell)
    if name == QUAMINA:
        command, operators = fetch.quamina_command(), rules.QUAMINA_OPERATORS
    else:
        options = name.partition(":")[2] or RULER_BEST.get(workload, "unstructured")
        command, operators = (*fetch.java_command("ruler"), *options.split("+")), rules.RULER_OPERATORS
    return System(name, command, functools.partial(rules.pattern, operators), SELECTIVE_KEY.get(workload, ""))
