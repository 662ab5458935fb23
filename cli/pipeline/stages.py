"""Show a Spark job's current stage and elapsed time on standard error, if that is a terminal.

There is no percentage, because Spark has no progress API that works in every deployment mode.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING

from pubsub_cluster.cli.output.progress import start_live
from pubsub_cluster.cli.output.render import printable

if TYPE_CHECKING:
    from rich.live import Live
    from rich.text import Text


class Stages:
    """A line that names the stage; a context manager.

    Attributes
    ----------
    seconds : float
        From the beginning to now, or to the end.
    """

    def __init__(self) -> None:
        self._name = ""
        self._begin_s = time.perf_counter()
        self._end_s: float | None = None
        self._live: Live | None = None

    def __enter__(self) -> Stages:
        """Start the clock."""
        if sys.stderr.isatty():
            self._live = start_live(self._render, animated=True)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wipe the line."""
        self._end_s = time.perf_counter()
        if self._live is not None:
            self._live.stop()

    def say(self, name: str) -> None:
        """Begin a stage."""
        self._name = name
        if self._live is not None:
            self._live.refresh()

    def run[R](self, name: str, work: Callable[[], R]) -> R:
        """Run `work` as a named stage."""
        self.say(name)
        return work()

    @property
    def seconds(self) -> float:
        """Seconds since the beginning."""
        return round((self._end_s or time.perf_counter()) - self._begin_s, 2)

    def _render(self) -> Text:
        from rich.text import Text

        line = f"  {self._name[:1].upper()}{self._name[1:]} ... {self.seconds:.0f} s"
        return Text(printable(line), no_wrap=True, overflow="crop")
