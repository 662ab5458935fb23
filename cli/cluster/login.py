"""``login``: access to the HTTP gateway for the cluster's owner."""

from pathlib import Path

import click

from pubsub_cluster.cli.common import data_option, emit_json, json_option, resolve_data_dir
from pubsub_cluster.cli.output.terminal import echo_lines


@click.command()
@click.option("--token", "as_token", is_flag=True, help="Print a bearer token instead of a link.")
@data_option
@json_option
def login(data_dir: Path | None, as_token: bool, as_json: bool) -> None:
    """Print a one-time link to the web console, or a token for HTTP.

    Both give all roles in the default tenant for 12 hours. Use the link within an hour. For an application,
    create a lasting token with `account add`.

    \b
    Example:
      pubsub-cluster login
      TOKEN=$(pubsub-cluster login --token)
    """
    from pubsub_cluster.base.errors import CallerError
    from pubsub_cluster.client import Client
    from pubsub_cluster.gateway.login_links import new_login_link

    data_dir = resolve_data_dir(data_dir)
    with Client(data_dir) as client:
        gateway = client.status().get("http")
        if gateway is None:
            raise CallerError(
                "the cluster has no HTTP gateway", remedy="Start it with --http 127.0.0.1:8080."
            )
        result = client.temporary_token() if as_token else {"login": new_login_link(data_dir, gateway["url"])}
    if as_json:
        emit_json({"http": gateway["url"], **result})
    else:
        echo_lines(result["token" if as_token else "login"])
