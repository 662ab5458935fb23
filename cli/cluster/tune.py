"""``tune``: inspect the layout, request a rebuild and change the tuner's settings."""

from __future__ import annotations

import time
from itertools import zip_longest
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.cli.cluster.tune_statistics import describe_statistics, import_statistics
from pubsub_cluster.cli.common import cluster_options, continues_after_interrupt, emit_json, json_option
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.output.terminal import echo, echo_lines

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client

HISTORY_SHOWN = 8
WAIT_S_MAX = 300.0
POLL_S = 0.1
UNITS = {
    "_us_per_task": " us",
    "_ms": " ms",
    "seconds": " s",
    "_cost_per_event": " ns",
    "_cost_of_slots": " ns",
}
LABELS = {
    "pending": "pending generation",
    "in_use": "batches in flight by generation",
    "base_rows": "subscriptions in the layout",
    "delta_rows": "subscriptions in the delta",
    "kernel_us_per_task": "time per task in the layout",
    "delta_us_per_task": "time per task in the delta",
    "sampled_events": "events sampled",
    "statistics": "statistics source",
    "constants": "measured nanoseconds per step",
    "partitions_per_shard": "partitions per shard",
    "reason": "reason",
    "seconds": "elapsed time",
    "version": "catalogue version",
    "largest_cluster": "subscriptions in the largest cluster",
    "programs": "stored as Boolean programs",
    "expected_cost_per_event": "expected cost per event",
    "expected_cost_of_slots": "expected cost of slots",
    "observed_cost_per_event": "observed cost per event",
    "observed_cost_of_slots": "observed cost of slots",
    "observed_events": "events observed",
    "table_count": "hash tables",
    "size_bytes": "size",
    "build_ms": "build time",
    "build_cpu_ms": "build CPU time",
    "write_ms": "write time",
    "tables_chosen_anew": "reason for replanning tables",
}
TABLES_SHOWN = 24
TABLE_COLUMNS = {
    "key": "key",
    "form": "form",
    "clauses": "clauses",
    "clusters": "clusters",
    "expected_cost": "expected ns",
    "observed_cost": "observed ns",
    "observed_probes": "probes",
    "observed_places": "clusters hit",
    "observed_candidates": "candidates",
}
HISTORY_COLUMNS = {
    "generation": "generation",
    "reason": "reason",
    "subscriptions": "subscriptions",
    "clusters": "clusters",
    "seconds": "elapsed",
    "size_bytes": "size",
    "error": "error",
}


DECISION_COLUMNS = ("generation", "decision", "table", "moved", "because")
FIGURES = {  # each decision of the dynamic algorithm compares one figure with one threshold
    "power": "it helps {} subscriptions, and rp_min is {}",
    "benefit": "it held {} subscriptions, and b_min is {}",
    "margin": "clusters cost {} checks per event, and bm_max is {}",
}


@click.group(cls=CommandGroup)
def tune() -> None:
    """Inspect, rebuild and tune the index.

    A layout is an immutable index of the subscriptions, numbered by its generation. New layouts are built
    in the background and swapped in between batches. Subscriptions added since the last build are matched
    separately, in the delta.

    \b
    Example:
      pubsub-cluster tune show
      pubsub-cluster tune now
    """


@tune.command()
@cluster_options
@json_option
def show(connect: Callable[[], Client], as_json: bool) -> None:
    """Show the active layout, the delta and recent builds.

    \b
    Example:
      pubsub-cluster tune show --json
    """
    with connect() as client:
        found = client.tune_show()
    if as_json:
        emit_json(found)
    else:
        echo_lines(page(found))


@tune.command()
@click.option("--wait/--no-wait", default=True, help="Wait for the new generation [default: wait].")
@cluster_options
@json_option
def now(connect: Callable[[], Client], wait: bool, as_json: bool) -> None:
    """Rebuild the index for current subscriptions and events.

    Waits until the new generation is active, then prints a summary.

    \b
    Example:
      pubsub-cluster tune now
      pubsub-cluster tune now --no-wait
    """
    with connect() as client, continues_after_interrupt("build"):
        asked = client.tune_now()
        built = await_generation(client, int(asked["generation"])) if wait else None
    if as_json:
        emit_json(asked if built is None else {**asked, "generation": built["generation"], "built": built})
    elif built is None:
        echo(f"Rebuild requested; generation {asked['generation']} stays active until it finishes.")
    else:
        echo_lines(sentence(built))


@tune.command("set", context_settings={"ignore_unknown_options": True})  # a negative number is a value
@click.argument("name")
@click.argument("value")
@cluster_options
@json_option
def set_value(connect: Callable[[], Client], name: str, value: str, as_json: bool) -> None:
    """Change a tuner setting of a running cluster.

    The setting is saved in the data directory and survives restarts. VALUE is a number, or `default` (also
    `auto`) for the value the cluster was started with. By default bm_max, b_min and rp_min
    are derived from measured costs, and a change of one of them starts a rebuild.
    A setting that has no effect on the current index is marked `not in use`, with the reason.

    \b
      bm_max               checks per event at which a clause cluster is redistributed
      b_min                minimum subscriptions to keep a hash table
      rp_min               minimum subscriptions to create a hash table
      retune_interval_s    minimum seconds between rebuilds caused only by new statistics
      self_check_rows      subscriptions that a sampled event is checked against (0: off)
      multicast_threshold  minimum fraction of interested members for multicast (default: no multicast)
      multicast_groups     maximum number of multicast groups (0: off)

    \b
    Example:
      pubsub-cluster tune set bm_max 5000
      pubsub-cluster tune set bm_max default
    """
    try:
        number = None if value in ("default", "auto") else float(value)
    except ValueError:
        raise click.BadParameter(f"{value!r} is not a number, or `default`.", param_hint="VALUE") from None
    with connect() as client:
        show_settings(client, client.tune_set(name, number), as_json)


@tune.command()
@cluster_options
@json_option
def freeze(connect: Callable[[], Client], as_json: bool) -> None:
    """Keep the current choice of hash tables until `tune thaw`.

    Rebuilds continue, but put new subscriptions in the existing tables. An attribute indexed by range keeps
    its number of slices, though their boundaries still adapt. If there is no layout yet, the tables of the
    first one are kept. The setting survives restarts.

    \b
    Example:
      pubsub-cluster tune freeze
    """
    with connect() as client:
        show_settings(client, client.tune_freeze(), as_json)


@tune.command()
@cluster_options
@json_option
def thaw(connect: Callable[[], Client], as_json: bool) -> None:
    """Let the tuner adapt the hash tables again.

    \b
    Example:
      pubsub-cluster tune thaw
    """
    with connect() as client:
        show_settings(client, client.tune_freeze(False), as_json)


def show_settings(client: Client, settings: dict[str, Any], as_json: bool) -> None:
    """Print the current tuner settings."""
    from pubsub_cluster.cli.output.render import fields

    if as_json:
        emit_json(settings)
    else:
        unused = client.tune_show().get("unused_settings", {})
        echo_lines(fields(describe_settings(settings, unused), are_words=False))


def describe_settings(settings: dict[str, Any], unused: dict[str, str]) -> dict[str, Any]:
    """Mark each setting as explicitly set or default, and say if it is not in use."""
    was_set = settings.get("set", [])
    words: dict[str, Any] = {}
    for name, value in settings.items():
        if name in was_set:
            words[name] = f"{value:g} (set)"
        elif name != "set":
            words[name] = value if name == "frozen" else f"{value} (default)"
    for name, why in unused.items():
        words[name] += f", not in use: {why}"
    return words


tune.add_command(import_statistics)


@tune.command("log")
@cluster_options
@json_option
def show_log(connect: Callable[[], Client], as_json: bool) -> None:
    """Show the tuner's decisions about hash tables, with reasons.

    Lists each table that the last 64 builds since the cluster's start have added or dropped, oldest first.

    \b
    Example:
      pubsub-cluster tune log --json
    """
    with connect() as client:
        history = client.tune_show().get("history", [])
    decisions = [
        {"generation": record["generation"], **decision}
        for record in history
        for decision in record.get("decisions", [])
    ]
    if as_json:
        emit_json(decisions)
    else:
        echo_lines(decision_page(decisions, len(history)))


def decision_page(decisions: list[dict[str, Any]], build_count: int = 0) -> str:
    """Return decisions as a table, or a sentence where there are none."""
    from pubsub_cluster.cli.output.render import counted, number, table

    if not decisions:
        return f"No decision yet: no table was added or dropped in {counted(build_count, 'recent build')}."
    rows = []
    for decision in decisions:
        because = decision.get("reason", "")
        for name, text in FIGURES.items():
            if name in decision:
                limit = decision[f"{name}_max" if name == "margin" else f"{name}_min"]
                because = text.format(number(decision[name]), number(limit))
        rows.append([decision["generation"], decision["kind"], _key(decision), decision["moved"], because])
    return table(list(DECISION_COLUMNS), rows, "  ")  # a reason must not be cut off


def await_generation(client: Client, before: int) -> dict[str, Any]:
    """Wait for a generation newer than `before` and return its build record.

    Raises
    ------
    ClusterError
        It cannot be built, or did not come within `WAIT_S_MAX`.
    """
    from pubsub_cluster.base.errors import ClusterError, error_from_dict

    until = time.monotonic() + WAIT_S_MAX
    while True:
        found = client.tune_show()
        history = {int(record.get("generation", 0)): record for record in found.get("history", [])}
        current = int(found["generation"])
        if current > before:
            return history.get(current) or {"generation": current}
        failed = [record for number, record in history.items() if number > before and "error" in record]
        still_active = f"Generation {current} stays active; see `pubsub-cluster tune show`."
        if failed:
            error = error_from_dict(failed[-1]["error"])
            raise ClusterError(
                f"the new generation could not be built: {error.condition}",
                seen=error.seen,
                limit=error.limit,
                remedy=f"{error.remedy or ''} {still_active}".strip(),
            )
        if time.monotonic() > until:
            raise ClusterError(
                "timed out waiting for the new generation", limit=f"{WAIT_S_MAX:.0f} s", remedy=still_active
            )
        time.sleep(POLL_S)


def sentence(built: dict[str, Any]) -> str:
    """Summarise a build record in one line."""
    from pubsub_cluster.cli.output.render import counted, size

    text = f"Index rebuilt as generation {built['generation']}"
    if "subscriptions" in built:
        text += f": {counted(built['subscriptions'], 'subscription')}"
        text += f" in {counted(built['clusters'], 'clause cluster')}" if "clusters" in built else ""
        text += f", {size(built['size_bytes'])}" if "size_bytes" in built else ""
    return text + (f", built in {built['seconds']:.2g} s." if "seconds" in built else ".")


def page(found: dict[str, Any]) -> str:
    """Format the tuner's state; fields not in `LABELS` keep their names."""
    from pubsub_cluster.cli.output.render import fields, table, terminal_width

    found = dict(found)
    layout = dict(found.pop("layout", None) or {})
    settings, unused = found.pop("settings", {}), found.pop("unused_settings", {})
    if "statistics" in found:
        found["statistics"] = describe_statistics(found["statistics"])
    layout.pop("decisions", None)  # `tune log` has them
    layout.pop("thresholds_unused", None)  # shown with the settings
    if not layout.get("tables_chosen_anew"):
        layout.pop("tables_chosen_anew", None)
    if "constants" in layout:  # the defaults, until they are measured
        layout["nanoseconds per step"] = layout.pop("constants")
    tables = layout.pop("tables", [])
    history = found.pop("history", [])[-HISTORY_SHOWN:]
    parts = [fields(_labelled(found))]
    if settings:
        words = describe_settings(settings, unused)
        parts.append(f"  settings (change with `tune set`)\n{fields(words, '    ', are_words=False)}")
    if layout:
        layout.pop("generation", None)
        parts.append(f"  active layout\n{fields(_labelled(layout), '    ')}")
    if tables:
        names = [name for name in TABLE_COLUMNS if name == "key" or any(name in found for found in tables)]
        rows = [[_table_cell(name, found) for name in names] for found in tables[:TABLES_SHOWN]]
        title = "  hash tables, by descending cost per event"
        if len(tables) > TABLES_SHOWN:
            title += f" ({TABLES_SHOWN} of {len(tables)}; --json has them all)"
        headers = [TABLE_COLUMNS[name] for name in names]
        parts.append(f"{title}\n{table(headers, rows, '    ', terminal_width())}")
    if history:
        names = [name for name in HISTORY_COLUMNS if any(name in record for record in history)]
        rows = [[_cell(name, record.get(name)) for name in names] for record in history]
        headers = [HISTORY_COLUMNS[name] for name in names]
        parts.append(f"  recent generations\n{table(headers, rows, '    ', terminal_width())}")
    return "\n\n".join(parts)


def _table_cell(name: str, found: dict[str, Any]) -> Any:
    """Return one cell of the hash table listing."""
    return _key(found) if name == "key" else found.get(name)


def _key(found: dict[str, Any]) -> str:
    """Return a table's key as ``attribute[/slices], ...``."""
    names = ["(tenant)" if name == TENANT_ATTRIBUTE else name for name in found["attributes"]]
    parts = zip_longest(names, found.get("slices", ()))
    return ", ".join(f"{name}/{slices}" if slices else name for name, slices in parts)


def _labelled(facts: dict[str, Any]) -> dict[str, Any]:
    return {LABELS.get(name, name): _cell(name, value) for name, value in facts.items()}


def _cell(name: str, value: Any) -> Any:
    """Return a value with its unit."""
    from pubsub_cluster.cli.output.render import number, size

    if isinstance(value, dict):
        return ", ".join(f"{key}: {number(item)}" for key, item in value.items()) or "none"
    if value is None or isinstance(value, str):
        return "none" if name == "pending" and value is None else value
    if name.endswith("_bytes"):
        return size(value)
    unit = next((unit for ending, unit in UNITS.items() if name.endswith(ending)), "")
    return f"{number(value)}{unit}" if unit else value
