"""The table of transitions in ``docs/reference/alarms.md``, for one alert at one moment.

`on_match` and `on_end` are the only statement of the rules. `MATCH` and `END` list their results for all
arguments, so that NumPy can look up many alerts at once.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from itertools import product
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.alerts.columns import Mask

Codes = npt.NDArray[np.int8]
ModeCodes = npt.NDArray[np.int16]


class Phase(IntEnum):
    """What the owner knows of an alert."""

    NORMAL = 0
    REPORTED = 1
    WAITING = 2  # in a digest
    PENDING = 3
    DUE = 4  # pending for long enough; its timer repeats its latest event


class Action(IntEnum):
    """What an event does to the queue."""

    NOTHING = 0
    REPORT = 1
    CLEAR = 2
    REPLACE = 3
    WITHDRAW = 4
    HOLD = 5


class State(NamedTuple):
    """The state of an alert."""

    phase: Phase
    is_cooling: bool


class Mode(NamedTuple):
    """The settings that the transitions depend on; see `Policies`."""

    has_cooldown: bool
    repeats: bool
    is_digest: bool
    holds: bool = False
    delays: bool = False  # `hold_s` is above 0
    notifies_once: bool = False


def on_match(mode: Mode, state: State) -> tuple[Action, State]:
    """Return the effect of an event that matches."""
    must_wait = mode.holds and (mode.delays or state.is_cooling)
    if state.phase is Phase.PENDING or (state.phase is Phase.NORMAL and must_wait):
        return Action.HOLD, State(Phase.PENDING, state.is_cooling)
    if (state.phase in (Phase.NORMAL, Phase.DUE) or mode.repeats) and not state.is_cooling:
        return Action.REPORT, State(Phase.WAITING if mode.is_digest else Phase.REPORTED, mode.has_cooldown)
    if state.phase is Phase.WAITING:
        return Action.REPLACE, state
    return Action.NOTHING, state


def on_end(mode: Mode, state: State) -> tuple[Action, State]:
    """Return the effect of an event that ends the match."""
    if state.phase is Phase.REPORTED and mode.notifies_once:
        return Action.NOTHING, state
    if state.phase is Phase.REPORTED:
        return Action.CLEAR, State(Phase.NORMAL, state.is_cooling)
    if state.phase is Phase.WAITING:
        return Action.WITHDRAW, State(Phase.NORMAL, is_cooling=False)
    return Action.NOTHING, State(Phase.NORMAL, state.is_cooling)


# The code of a state or a mode is its index here.
STATES = [State(*one) for one in product(Phase, (False, True))]
MODES = [Mode(*one) for one in product((False, True), repeat=len(Mode._fields))]
PHASE = np.array([one.phase for one in STATES], np.int8)
IS_COOLING = np.array([one.is_cooling for one in STATES])


def state_codes(phase: Codes, is_cooling: Mask) -> Codes:
    """Return the code of each state."""
    codes: Codes = 2 * phase + is_cooling
    return codes


def mode_codes(*fields: Mask) -> ModeCodes:
    """Return the code of each mode, given a column for each of its fields."""
    codes = fields[0].astype(np.int16)
    for column in fields[1:]:
        codes = 2 * codes + column
    return codes


class Table:
    """A transition's `action` and next `state`, by the codes of the mode and the state."""

    def __init__(self, transition: Callable[[Mode, State], tuple[Action, State]]) -> None:
        results = [[transition(mode, state) for state in STATES] for mode in MODES]
        self.action = np.array([[action for action, _ in row] for row in results], np.int8)
        self.state = np.array([[STATES.index(state) for _, state in row] for row in results], np.int8)


MATCH, END = Table(on_match), Table(on_end)
