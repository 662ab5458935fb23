"""HTTP clients for a `Cluster(http=...)`, and a reader of Server-Sent Events."""

import contextlib
import json
import os
import socket
import ssl
import subprocess
from collections.abc import Iterable, Iterator
from http.client import HTTPResponse
from typing import Any, NamedTuple

import httpx

from pubsub_cluster import Cluster
from tests.support.clusters import wait_until

ALL_ROLES = ("publisher", "subscriber", "operator")
ORIGIN = "https://app.test"


class ServerEvent(NamedTuple):
    kind: str
    id: str | None
    data: Any


def http_client(url: str, token: str | None) -> httpx.Client:
    headers = {} if token is None else {"Authorization": f"Bearer {token}"}
    # Plain HTTP needs no certificates, and loading them is slow.
    return httpx.Client(base_url=url, headers=headers, timeout=90, trust_env=False, verify=False)


def tenant_client(
    cluster: Cluster, tenant: str | None = None, roles: Iterable[str] = ALL_ROLES, owner: str | None = None
) -> httpx.Client:
    """Return the client of a new account, by default in a new tenant."""
    name = os.urandom(6).hex()
    with cluster.client() as client:
        account = client.account_add(name, roles=roles, tenant=tenant or name, owner=owner)
    return http_client(cluster.started["http"]["url"], account["token"])


def raw_request(
    http: httpx.Client, method: str, target: str, *headers: str, length: int = 0
) -> socket.socket:
    """Send the head of a request with a client's token, and return the connection."""
    connection = socket.create_connection((http.base_url.host, http.base_url.port), timeout=30)
    lines = [f"{method} {target} HTTP/1.1", "Host: gateway", f"Content-Length: {length}", *headers]
    connection.sendall(
        "\r\n".join([*lines, f"Authorization: {http.headers['authorization']}", "", ""]).encode()
    )
    return connection


def waiting_receive(http: httpx.Client, name: str) -> socket.socket:
    """Start the first `receive` of an empty queue, and return its connection once it is waiting."""
    body = b'{"wait_s": 60, "lease_s": 600}'
    connection = raw_request(http, "POST", f"/v1/queues/{name}/receive", length=len(body))
    connection.sendall(body)
    wait_until(lambda: http.get(f"/v1/queues/{name}").json()["consumers"], "the request has arrived")
    return connection


def raw_response(connection: socket.socket) -> HTTPResponse:
    response = HTTPResponse(connection)
    response.begin()
    return response


def server_events(lines: Iterable[str]) -> Iterator[ServerEvent]:
    fields: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(": ")
        fields[name] = value
        if not line:
            if "data" in fields:
                yield ServerEvent(
                    fields.get("event", "message"), fields.get("id"), json.loads(fields["data"])
                )
            fields = {}


@contextlib.contextmanager
def listening(
    http: httpx.Client, last_id: str | None = None, **params: Any
) -> Iterator[Iterator[ServerEvent]]:
    headers = {"Last-Event-ID": last_id} if last_id else {}
    with http.stream("GET", "/v1/notifications", params=params, headers=headers) as response:
        yield server_events(response.raise_for_status().iter_lines())


def make_certificate(folder, kind="ec -pkeyopt ec_paramgen_curve:P-256"):
    """Write the files `cert` and `key`, and return a context that trusts only them."""
    command = (
        f"openssl req -x509 -newkey {kind} -nodes -keyout key -out cert "
        "-subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return ssl.create_default_context(cafile=folder / "cert")
