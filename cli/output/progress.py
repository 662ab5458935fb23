"""A progress bar on standard error, shown only on a terminal and only after `APPEAR_S`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING

from pubsub_cluster.cli.output.render import number, printable, shorten, size

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.live import Live

BAR_WIDTH = 28
BAR_WIDTH_NARROW = 12
WIDE_TERMINAL = 108
REDRAW_S = 0.1
APPEAR_S = 0.5
LABEL_WIDTH = 12


def start_live(render: Callable[[], RenderableType], *, animated: bool = False) -> Live:
    """Start a display on standard error; an `animated` one redraws itself and is erased when stopped."""
    from rich.console import Console
    from rich.live import Live

    live = Live(
        get_renderable=render,
        console=Console(stderr=True),
        auto_refresh=animated,
        transient=animated,
        redirect_stdout=False,  # results must reach standard output unchanged
        redirect_stderr=False,
    )
    live.start(refresh=True)
    live.console.show_cursor()  # a killed process could not restore it
    return live


class Progress:
    """A progress line; a context manager.

    Parameters
    ----------
    label : str
    total : int or None
        In `unit`; None when it is not known.
    unit : str
        ``B`` for bytes, else a word.
    """

    def __init__(self, label: str, total: int | None, unit: str) -> None:
        self._label = label
        self._total = total
        self._unit = unit
        self._done = 0
        self._remark = ""
        self._drawn_s = 0.0
        self._shown = sys.stderr.isatty()
        self._live: Live | None = None
        self._started_s = time.perf_counter()

    def __enter__(self) -> Progress:
        """Start the clock."""
        self._started_s = time.perf_counter()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Draw the last state and leave the line."""
        if self._live is not None:
            self._live.stop()

    def advance(self, count: int, remark: str = "") -> None:
        """Count `count` more units as done."""
        self._done += count
        self._remark = remark
        now_s = time.perf_counter()
        if self._shown and now_s - self._started_s >= APPEAR_S and now_s - self._drawn_s >= REDRAW_S:
            self._draw(now_s)

    def render(self, now_s: float, width: int) -> RenderableType:
        """Return the line as it looks at `now_s` on a terminal of this width."""
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        rate = self._done / max(now_s - self._started_s, 1e-9)
        if self._unit == "B":
            amounts = f"{size(self._done)}  {size(rate)}/s"
        else:
            amounts = f"{number(self._done)} {self._unit}  {number(round(rate))}/s"
        head, tail = f"  {self._label:<{LABEL_WIDTH}}", printable(f"{amounts}  {self._remark}").rstrip()
        if not self._total:
            return Text(shorten(head + tail, width - 1))
        bar_width = BAR_WIDTH if width >= WIDE_TERMINAL else BAR_WIDTH_NARROW
        tail = f" {round(100 * min(1.0, self._done / self._total)):3d} %  {tail}"
        line = Table.grid()
        line.add_row(
            Text(head),
            ProgressBar(self._total, self._done, bar_width),
            Text(shorten(tail, width - 1 - len(head) - bar_width)),
        )
        return line

    def _draw(self, now_s: float) -> None:
        self._drawn_s = now_s
        if self._live is None:
            self._live = start_live(lambda: self.render(time.perf_counter(), _terminal_width()))
        else:
            self._live.refresh()


def _terminal_width() -> int:
    try:
        return os.get_terminal_size(sys.stderr.fileno()).columns or 80
    except OSError, ValueError:
        return 80
