"""Tuning settings that an operator can change while the cluster runs."""

import logging
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import msgspec

from pubsub_cluster.base.errors import LimitError, ProtocolError, PubSubError, StoreError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.coordinator.config import LAYOUT_ENGINE, ClusterConfig, check_bounds
from pubsub_cluster.coordinator.listeners.multicast.groups import GROUPS_DEFAULT, GroupManager
from pubsub_cluster.coordinator.listeners.multicast.sender import Multicast
from pubsub_cluster.coordinator.storage.settings_file import Settings, read_settings, write_settings
from pubsub_cluster.coordinator.storage.statistics_file import ImportedStatistics, remove_statistics
from pubsub_cluster.coordinator.transport.backend import Backend
from pubsub_cluster.coordinator.tuning.self_check import SelfCheck
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState
from pubsub_cluster.tuner.messages import FrozenTable, Thresholds, Tune

THRESHOLDS = ("bm_max", "b_min", "rp_min")
MAXIMUMS = {"multicast_threshold": 1.0, "multicast_groups": 1_000.0}
NAMES = (*THRESHOLDS, "retune_interval_s", "self_check_rows", *MAXIMUMS)
WHOLE = ("self_check_rows", "multicast_groups")
log = logging.getLogger(__name__)


@dataclass(kw_only=True, eq=False, repr=False)
class RuntimeSettings:
    """Run-time settings, persisted in the data directory until reset; `config` has the defaults."""

    config: ClusterConfig
    backend: Backend
    tuner: TunerState
    self_check: SelfCheck
    multicast: Multicast
    groups: GroupManager
    data_dir: Path

    def __post_init__(self) -> None:
        self._settings = self._recovered()
        self._apply()

    def _recovered(self) -> Settings:
        """Load and validate the stored settings."""
        kept = read_settings(self.data_dir)
        kept.values.pop("tree", None)  # up to 0.8.0 it could be stored, although it had no effect
        for name, value in list(kept.values.items()):
            try:
                _checked(name, value)
            except PubSubError as error:
                log.warning("ignoring the stored setting `%s`: %s", name, error)
                del kept.values[name]
        try:
            _thresholds(kept)
        except PubSubError as error:
            log.warning("ignoring the stored `tune set` settings: %s", error)
            return msgspec.structs.replace(kept, values={})
        return kept

    def set(self, name: Any, value: Any) -> None:
        """Set one of `NAMES`; None: back to its default, which for thresholds follows from measured costs.

        Raises
        ------
        ProtocolError, LimitError, StoreError
            The name or value is invalid, or saving failed; nothing is changed.
        """
        if value is None and name in NAMES:
            values = {known: kept for known, kept in self._settings.values.items() if known != name}
        else:
            values = {**self._settings.values, name: _checked(name, value)}
        self._take(msgspec.structs.replace(self._settings, values=values))

    def freeze(self, is_frozen: bool) -> None:
        """Freeze or unfreeze the current layout's choice of tables.

        If there is no layout yet, the first one's tables are frozen.

        Raises
        ------
        StoreError
            Saving failed; nothing is changed.
        """
        if is_frozen != self._settings.is_frozen:
            tables = self._layout_tables() if is_frozen else None
            self._take(msgspec.structs.replace(self._settings, is_frozen=is_frozen, tables=tables))

    def layout_built(self) -> None:
        """Complete a freeze that was waiting for the first layout."""
        if not self._settings.is_frozen or self._settings.tables is not None:
            return
        tables = self._layout_tables()
        if tables is not None:
            try:
                self._take(msgspec.structs.replace(self._settings, tables=tables))
            except StoreError as error:  # retried after the next build
                log.warning("tables are not frozen yet: %s", error)

    def take_statistics(self, facts: dict[str, Any] | None) -> None:
        """Use imported statistics, or live sampling if `facts` is None.

        This requests a rebuild.

        Raises
        ------
        StoreError
            Saving failed; nothing is changed.
        """
        statistics = None if facts is None else msgspec.convert(facts, ImportedStatistics)
        if statistics == self._settings.statistics:
            return
        self._take(msgspec.structs.replace(self._settings, statistics=statistics))
        remove_statistics(self.data_dir, statistics.file if statistics else None)
        self.tuner.policy.asked = True

    def statistics(self) -> dict[str, Any] | None:
        """Return the facts about imported statistics; None without any."""
        kept = self._settings.statistics
        return None if kept is None else dict(msgspec.to_builtins(kept))

    def _layout_tables(self) -> tuple[FrozenTable, ...] | None:
        summary = self.tuner.summary
        if not summary.get("subscriptions"):
            return None
        return tuple(
            FrozenTable(tuple(found["attributes"]), tuple(found["slices"])) for found in summary["tables"]
        )

    def _take(self, settings: Settings) -> None:
        applied = Thresholds() if self._settings.is_frozen else _thresholds(self._settings)
        needs_build = _thresholds(settings) != applied and not settings.is_frozen
        write_settings(self.data_dir, settings)
        self._settings = settings
        self.tuner.policy.asked |= needs_build
        self._apply()
        self.tell_tuner()

    def _apply(self) -> None:
        self.tuner.policy.retune_interval_s = float(self._value("retune_interval_s"))
        self.tuner.policy.samples_count = self._settings.statistics is None
        self.self_check.row_count = int(self._value("self_check_rows"))
        values = self._settings.values
        self.multicast.threshold = values.get("multicast_threshold")
        self.groups.group_count = int(values.get("multicast_groups", GROUPS_DEFAULT))

    def _value(self, name: str) -> float:
        default: float = getattr(self.config, name)
        return self._settings.values.get(name, default)

    def tell_tuner(self) -> None:
        """Send the settings to the tuner; also called after it restarts."""
        kept = self._settings.statistics
        path = None if kept is None else str(self.data_dir / kept.file)
        tables = self._settings.tables
        self.backend.send_tuner(Tune(_thresholds(self._settings), tables, path))

    def status(self) -> dict[str, Any]:
        """Return all current settings and which of them are overridden.

        ``auto`` means derived from measured costs.
        """
        thresholds = asdict(_thresholds(self._settings))
        thresholds["multicast_threshold"] = self.multicast.threshold
        return {
            **{name: "auto" if value is None else value for name, value in thresholds.items()},
            "retune_interval_s": self.tuner.policy.retune_interval_s,
            "self_check_rows": self.self_check.row_count,
            "multicast_groups": self.groups.group_count,
            "frozen": self._settings.is_frozen,
            "set": sorted(self._settings.values),
        }

    def unused(self) -> dict[str, str]:
        """Return the settings that have no effect at present, each with the reason."""
        if self.config.engine != LAYOUT_ENGINE:
            return dict.fromkeys((*THRESHOLDS, "retune_interval_s"), f"the engine is {self.config.engine}")
        why = (
            "the tables are frozen"
            if self._settings.is_frozen
            else self.tuner.summary.get("thresholds_unused")
        )
        unused = dict.fromkeys(THRESHOLDS, why) if why else {}
        if self._settings.statistics is not None:
            unused["retune_interval_s"] = "statistics are imported"
        if not self.groups.group_count:
            unused["multicast_threshold"] = "multicast_groups is 0"
        elif "multicast_groups" in self._settings.values and self.multicast.threshold is None:
            unused["multicast_groups"] = "multicast_threshold is not set"
        return unused


def _thresholds(settings: Settings) -> Thresholds:
    return Thresholds(**{name: settings.values[name] for name in THRESHOLDS if name in settings.values})


def _checked(name: Any, value: Any) -> float:
    """Validate a setting's value; raises `ProtocolError` or `LimitError`."""
    if name not in NAMES:
        raise ProtocolError("unknown setting", seen=name, limit=list(NAMES))
    number = _number(name, value)
    if name in THRESHOLDS:
        return number
    if name in WHOLE and number != int(number):
        raise ProtocolError(f"`{name}` is not a whole number", seen=value)
    if name not in MAXIMUMS:
        check_bounds(name, number, LimitError)
    elif not 0 <= number <= MAXIMUMS[name]:
        limit = f"0 to {MAXIMUMS[name]:g}"
        raise LimitError(f"the setting `{name}` is out of range", seen=value, limit=limit)
    return number


def _number(name: str, value: Any) -> float:
    if type(value) not in (int, float):
        raise ProtocolError(f"`{name}` is not a number", seen=value, remedy="Give a number, or its default.")
    if not -INT64_MAX < value < INT64_MAX:
        raise LimitError(f"the setting `{name}` is out of range", seen=value, limit="64 bits")
    return float(value)
