"""``account`` and ``quota``: who may use the cluster, and how much."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.cli.common import (
    cluster_options,
    data_option,
    emit_json,
    is_running,
    json_option,
    note,
    resolve_data_dir,
)
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.output.render import fields, table, terminal_width
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.protocol.access import QUOTAS, Role

if TYPE_CHECKING:
    from pubsub_cluster.client import Client
    from pubsub_cluster.client.operations.accounts import AccountCalls


@click.group(cls=CommandGroup, synonyms={"create": "add", "delete": "revoke", "remove": "revoke"})
def account() -> None:
    """Manage the accounts that may connect over TCP or HTTP.

    Run these commands on the cluster's host, whether or not the cluster is running. Changes apply at once.

    \b
    Example:
      pubsub-cluster account add shop --tenant acme --role publisher --json > shop.json
    """


@account.command()
@click.argument("name")
@click.option("--tenant", default=DEFAULT_TENANT, show_default=True, help="The tenant whose data it uses.")
@click.option(
    "--role", "roles", type=click.Choice([role.value for role in Role]), multiple=True, required=True,
    help="What it may do; repeat for several roles.",
)  # fmt: skip
@click.option("--owner", help="Restrict it to this owner's subscriptions and notifications.")
@data_option
@json_option
def add(name: str, data_dir: Path | None, as_json: bool, **rights: Any) -> None:
    """Create an account and print its credentials, once.

    \b
    Example:
      pubsub-cluster account add ann --tenant acme --role subscriber --json > ann.json
      pubsub-cluster list --endpoint tcp://HOST:7000 --credentials ann.json
    """
    _print_credentials(_call(data_dir, lambda calls: calls.account_add(name, **rights)), as_json)


@account.command("list")
@data_option
@json_option
def list_(data_dir: Path | None, as_json: bool) -> None:
    """List the accounts and temporary tokens.

    \b
    Example:
      pubsub-cluster account list
    """
    found = _call(data_dir, lambda calls: calls.account_list())
    rows = [(one["name"], one["tenant"], ", ".join(one["roles"]), one["owner"]) for one in found]
    if as_json:
        emit_json(found)
    elif rows:
        echo_lines(table(("name", "tenant", "roles", "owner"), rows, width_max=terminal_width()))
    else:
        note("There are no accounts.")


@account.command()
@click.argument("name")
@data_option
@json_option
def rotate(name: str, data_dir: Path | None, as_json: bool) -> None:
    """Replace an account's credentials; the old ones stop working at once.

    \b
    Example:
      pubsub-cluster account rotate ann --json > ann.json
    """
    _print_credentials(_call(data_dir, lambda calls: calls.account_rotate(name)), as_json)


@account.command()
@click.argument("name")
@data_option
@json_option
def revoke(name: str, data_dir: Path | None, as_json: bool) -> None:
    """Remove an account, also from open connections.

    The webhooks whose URL it chose are suspended. Its tenant's subscriptions, queues and
    durable receivers stay.

    \b
    Example:
      pubsub-cluster account revoke ann
    """
    found = _call(data_dir, lambda calls: calls.account_revoke(name))
    if as_json:
        emit_json({**found, "revoked": True})
        return
    echo(f"Revoked {name}.")
    if suspended := found.get("suspended_queues"):
        echo(f"Suspended its webhooks: {', '.join(suspended)}.")
        echo("Remove each with `pubsub-cluster queue delete`, or keep it with `queue resume`.")


@account.command()
@cluster_options
@json_option
def whoami(connect: Callable[[], Client], as_json: bool) -> None:
    """Try credentials and show their rights.

    \b
    Example:
      pubsub-cluster account whoami --endpoint tcp://HOST:7000 --credentials ann.json
    """
    with connect() as client:
        found = client.whoami()
    emit_json(found) if as_json else echo_lines(fields(found))


def _quota_options[R](command: Callable[..., R]) -> Callable[..., R]:
    for name, meaning in reversed(QUOTAS.items()):
        command = click.option(f"--{name.replace('_', '-')}", metavar="N|none", help=f"Maximum {meaning}.")(
            command
        )
    return command


@click.command()
@click.argument("tenant")
@_quota_options
@data_option
@json_option
def quota(tenant: str, data_dir: Path | None, as_json: bool, **given: str | None) -> None:
    """Show or set a tenant's quotas.

    There are none by default. Usage is shown while the cluster runs.

    \b
    Example:
      pubsub-cluster quota acme --subscriptions 10000 --event-rate 5000
      pubsub-cluster quota acme --event-rate none
    """
    limits = {
        name: None if text == "none" else click.INT(text) for name, text in given.items() if text is not None
    }

    async def apply(calls: AccountCalls) -> dict[str, Any]:
        found = await calls.quota(tenant, **limits)
        if tenant not in {DEFAULT_TENANT, *(one["tenant"] for one in await calls.account_list())}:
            note(
                f"The tenant {tenant} has no account yet. Check its name with `pubsub-cluster account list`."
            )
        return found

    found = _call(data_dir, apply)
    rows = [(name, limit, found.get("usage", {}).get(name)) for name, limit in found["quotas"].items()]
    emit_json(found) if as_json else echo_lines(table(("quota", "limit", "used"), rows))


def _call[R](data_dir: Path | None, call: Callable[[AccountCalls], Coroutine[Any, Any, R]]) -> R:
    """Make a call on the running cluster, or else on its files."""
    import asyncio

    from pubsub_cluster.cli.cluster.accounts_offline import OfflineAccounts
    from pubsub_cluster.client.aio import AsyncClient

    async def online() -> R:
        async with AsyncClient(place) as client:
            return await call(client)

    place = resolve_data_dir(data_dir)
    if is_running(place):
        return asyncio.run(online())
    note(f"No cluster is running on {place}; using its files.")
    return asyncio.run(call(OfflineAccounts(place)))


def _print_credentials(found: dict[str, Any], as_json: bool) -> None:
    import json

    emit_json(found) if as_json else echo_lines(json.dumps(found, indent=2))
    note("Keep these credentials in a private file, for --credentials. They cannot be shown again.")
