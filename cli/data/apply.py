"""``apply`` and ``sets``: keep a named set of subscriptions equal to files."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import CallerError, DuplicateIdError, error_from_dict
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_json,
    json_option,
    note,
    note_error,
)
from pubsub_cluster.cli.findings import FindingLog
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.cli.inputs import dialect_option, print_note, subscription_options
from pubsub_cluster.cli.output.render import counted, printable, table
from pubsub_cluster.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from pubsub_cluster.calls.plans import Plan
    from pubsub_cluster.client import Client
    from pubsub_cluster.readers import BadLine, Block, ReadOptions

ERRORS_SHOWN_MAX = 20
IDS_SHOWN_MAX = 50  # of each kind of change
SECRET_NOTE = "Keep each secret, to verify its webhook's signatures. It cannot be shown again."


class RuleFiles:
    """The rules and queues that files declare, and what is wrong with them.

    Attributes
    ----------
    rules : list of dict
    queues : dict of str to dict
    bad : list of BadLine
    omissions : Omissions
    """

    def __init__(
        self, paths: tuple[str | InlineJson, ...], name: str, options: ReadOptions, dialect: str | None
    ) -> None:
        from pubsub_cluster.readers import SubscriptionReader

        self.queues: dict[str, dict[str, Any]] = {}
        self.bad: list[BadLine] = []
        reader = SubscriptionReader(
            paths,
            options,
            on_bad=self.bad.append,
            on_note=print_note,
            dialect=dialect,
            on_queue=self._declare,
        )
        self._entries = list(reader.items(id_prefix=f"{name}/")) if paths else []
        self.rules = [rule for _, _, rule in self._entries]
        self.omissions = reader.omissions

    def _declare(self, block: Block, number: int, name: str, settings: dict[str, Any]) -> None:
        from pubsub_cluster.readers import BadLine

        if self.queues.setdefault(name, settings) != settings:
            error = DuplicateIdError("this queue is declared twice", seen=name, remedy="Remove one.")
            self.bad.append(BadLine(block.file, number, error, block.path))

    def located(self, reports: list[dict[str, Any]]) -> Iterator[tuple[Block, int, dict[str, Any]]]:
        """Yield each report on an ``id`` after the places of the rules with that id."""
        by_id: dict[str | None, list[dict[str, Any]]] = {}
        for report in reports:
            by_id.setdefault(report["id"], []).append(report)
        for block, number, rule in self._entries if by_id else ():
            for report in by_id.get(rule["id"] if isinstance(rule["id"], str) else None, ()):
                yield block, number, report

    def refuse(self, errors: list[dict[str, Any]]) -> None:
        """Add the errors that `Client.apply` reports."""
        from pubsub_cluster.readers import BadLine

        for block, number, report in self.located(errors):
            self.bad.append(BadLine(block.file, number, error_from_dict(report["error"]), block.path))


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, type=FileOrJson())
@click.option("--name", required=True, metavar="SET", help="The set that the files define.")
@click.option("--dry-run", is_flag=True, help="Print the plan and change nothing.")
@click.option("--owner", help="Owner for rules that name none.")
@click.option("--owner-from-id", is_flag=True, help="Make each rule that names no owner its own owner.")
@click.option(
    "--allow-empty",
    is_flag=True,
    help="Remove most of the set, or rules although a file has none. Without PATH, remove the set.",
)
@click.option("--adopt", is_flag=True, help="Take over subscriptions with the same ids that are in no set.")
@dialect_option
@subscription_options
@cluster_options
@json_option
def apply(
    connect: Callable[[], Client],
    paths: tuple[str | InlineJson, ...],
    name: str,
    owner: str | None,
    owner_from_id: bool,
    dialect: str | None,
    read_options: ReadOptions,
    as_json: bool,
    **flags: bool,
) -> None:
    """Make a named set of subscriptions equal to files.

    It adds, changes and removes in one atomic step, and touches no subscription outside the set. If any
    rule is refused, nothing changes. PATH is as for `load`; the files may also declare queues. A rule
    without an id gets one from the set's name and its file name or content.

    --dry-run also prints how many recent events each rule would gain and lose. See docs/guides/rule-sets.md.

    \b
    Example:
      pubsub-cluster apply rules/ --name shop --dry-run
      pubsub-cluster apply rules/ --name shop
      pubsub-cluster apply --name shop --allow-empty
    """
    if not paths and not flags["allow_empty"]:
        raise click.UsageError("Specify a PATH, or --allow-empty to remove the set.")
    if owner is not None and owner_from_id:
        raise click.UsageError("Specify either --owner or --owner-from-id.")
    for path in paths:
        if isinstance(path, str) and path != "-" and not Path(path).exists():
            raise click.UsageError(f"cannot read {path}: No such file or directory")
    files = RuleFiles(paths, name, read_options, dialect)
    for rule in files.rules if owner_from_id else ():
        rule.setdefault("owner", rule["id"])
    plan = None
    if not files.bad:
        with connect() as client:
            plan = _apply(client, name, files, owner, flags)
    if plan is None:
        _print_errors(files.bad, as_json)
        raise SystemExit(EXIT_ERROR)
    if plan.dry_run and not flags["allow_empty"]:
        _note_doubt(files, plan)
    _print_warnings(files, plan)
    if as_json:
        emit_json(plan.to_json())
    else:
        echo_lines("\n".join(map(printable, _plan_lines(plan))))
    if any("secret" in queue for queue in plan.queues):
        note(SECRET_NOTE)


def _note_doubt(files: RuleFiles, plan: Plan) -> None:
    """Say in a dry run what the real one would ask."""
    from pubsub_cluster.calls.plans import removal_doubt

    if doubt := (files.rules and files.omissions.removal_doubt(plan.name, plan.removed)) or removal_doubt(
        plan
    ):
        note(printable(f"{doubt.condition}. {doubt.remedy}"))


def _apply(
    client: Client, name: str, files: RuleFiles, owner: str | None, flags: dict[str, bool]
) -> Plan | None:
    """Return the plan, or None after adding the refused rules to `files`."""
    from pubsub_cluster.calls.file_items import FileItems
    from pubsub_cluster.calls.plans import NOTHING_APPLIED

    rules = FileItems(files.rules, files.omissions)
    try:
        return client.apply(name, rules, owner=owner, queues=files.queues, **flags)
    except CallerError as error:
        if "removed_count" in error.fields and sys.stdin.isatty():
            many = counted(error.fields["removed_count"], "subscription")
            question = f"The files have no rules. Remove the {many} of {name}?"
            if files.rules:
                question = f"{error.condition.removeprefix(NOTHING_APPLIED)}. Go on?"
            click.confirm(printable(question), abort=True, err=True)
            return _apply(client, name, files, owner, flags | {"allow_empty": True})
        files.refuse(error.fields.get("errors", []))
        if not files.bad:
            raise
        return None


def _print_warnings(files: RuleFiles, plan: Plan) -> None:
    findings = FindingLog()
    for block, number, warning in files.located(plan.warnings):
        findings.add(block.path, number, [(warning["code"], warning["message"])])
    findings.show()
    removed = set(plan.removed)  # these have no place in the files
    others = [one for one in plan.warnings if one["id"] in removed]
    for one in others[:IDS_SHOWN_MAX]:
        note(f"Warning: {one['id']}: {one['message']} [{one['code']}]")
    if len(others) > IDS_SHOWN_MAX:
        note(f"Warning: {len(others) - IDS_SHOWN_MAX:,} more about removed rules; --json lists them.")


def _print_errors(errors: list[BadLine], as_json: bool) -> None:
    for bad in errors[:ERRORS_SHOWN_MAX]:
        note_error(bad.error, title=f"Error: {bad.place}")
    more = f"; the first {ERRORS_SHOWN_MAX} are shown" if len(errors) > ERRORS_SHOWN_MAX else ""
    note(f"Nothing was applied, because of {counted(len(errors), 'error')}{more}.")
    if as_json:
        listed = [{"path": bad.path, "line": bad.line, "error": bad.error.to_dict()} for bad in errors]
        emit_json({"error": listed[0]["error"], "errors": listed})


def _plan_lines(plan: Plan) -> Iterator[str]:
    kinds = ("+", "added", plan.added), ("~", "changed", plan.changed), ("-", "removed", plan.removed)
    shown = [id for _, _, ids in kinds for id in ids[:IDS_SHOWN_MAX]]
    width = min(max(map(len, shown), default=0), 48)
    for sign, done, ids in kinds:
        # In a long plan, the rules with an effect matter most.
        ordered = ids
        if len(ids) > IDS_SHOWN_MAX and plan.effects:
            ordered = sorted(ids, key=lambda id: -sum(plan.effects.get(id, {}).values()))
        for id in ordered[:IDS_SHOWN_MAX]:
            yield f"{sign} {id:{width}}  {_effect_text(plan, id)}".rstrip()
        if len(ids) > IDS_SHOWN_MAX:
            yield f"{sign} and {len(ids) - IDS_SHOWN_MAX:,} more {done}; --json lists them"
    for queue in plan.queues:
        secret = f"  secret: {queue['secret']}" if "secret" in queue else ""
        yield f"{'+' if queue['change'] == 'added' else '~'} queue {queue['name']}{secret}"
    if not plan:
        yield f"The set {plan.name} is up to date, with {counted(plan.unchanged_count, 'subscription')}."
        return
    counts = ", ".join([f"{len(ids):,} {done}" for _, done, ids in kinds])
    summary = f"{counts}, {plan.unchanged_count:,} unchanged."
    if not plan.dry_run:
        yield f"Applied {plan.name}: {summary}"
        return
    yield f"Plan for {plan.name}: {summary} Nothing was applied."
    if shown:
        events = counted(plan.event_count, "recent event")
        yield f"Tried on {events}." if plan.event_count else "There are no recent events to try it on."


def _effect_text(plan: Plan, id: str) -> str:
    if not plan.event_count:
        return ""
    if (effect := plan.effects.get(id)) is None:
        return "not tried"
    parts = [
        f"{verb} {effect[key]:,}" for key, verb in (("gained", "gains"), ("lost", "loses")) if effect[key]
    ]
    return ", ".join(parts) or "same matches"


@click.command()
@cluster_options
@json_option
def sets(connect: Callable[[], Client], as_json: bool) -> None:
    """List the sets that `apply` has made.

    \b
    Example:
      pubsub-cluster sets
      pubsub-cluster list --set shop
    """
    with connect() as client:
        sizes = client.sets()
    if as_json:
        emit_json([{"name": name, "size": size} for name, size in sizes.items()])
    elif sizes:
        echo_lines(table(["set", "subscriptions"], list(sizes.items()), indent=""))
    else:
        note("There are no sets. Make one with `pubsub-cluster apply PATH --name SET`.")
