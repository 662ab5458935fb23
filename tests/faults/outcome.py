"""The results of a fault run."""

import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

VIOLATIONS_SHOWN = 20


@dataclass
class Outcome:
    """The counts and violations of a run.

    Attributes
    ----------
    name : str
        Of the run.
    seed : int
    kinds : sequence of str
        Of processes that are killed, in display order.
    counts_shown : sequence of str, optional
        None: all.
    seconds : float
    kills, named, counts : Counter
        Kills by kind, kills by fault point, everything else by its name.
    violations : list of str
    """

    name: str
    seed: int
    kinds: Sequence[str]
    counts_shown: Sequence[str] | None = None
    seconds: float = 0.0
    kills: Counter[str] = field(default_factory=Counter)
    named: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    violations: list[str] = field(default_factory=list)

    def line(self) -> str:
        """Return the one line of counts."""
        kills = ", ".join(f"{self.kills[kind]} {kind}s" for kind in self.kinds)
        shown = sorted(self.counts) if self.counts_shown is None else self.counts_shown
        counts = ", ".join(f"{self.counts[name]:,} {name}" for name in shown)
        return (
            f"{self.name}: {self.seconds:.0f} s, seed {self.seed}; killed {kills} ({self.named.total()} at "
            f"{len(self.named)} fault points); {counts}; {len(self.violations)} violations"
        )

    def print_violations(self) -> None:
        """Print the first violations, if there are any."""
        for violation in self.violations[:VIOLATIONS_SHOWN]:
            print(f"  {violation}", file=sys.stderr)

    def status(self) -> int:
        """Print the violations, if any; return the exit status."""
        self.print_violations()
        return 1 if self.violations else 0
