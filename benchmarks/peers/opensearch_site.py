"""Saved searches in the percolator of a private OpenSearch node, on a free loopback port."""

import contextlib
from collections.abc import Iterable, Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import orjson

from benchmarks.peers import servers
from benchmarks.peers.driver import TIMEOUT_S
from benchmarks.peers.fetch import java_command
from benchmarks.peers.process import DriverError
from benchmarks.peers.sites import ANY_PRICE, Pair
from benchmarks.workloads.marketplace import Event, Search
from pubsub_cluster.papers.common.measuring.clock import wait_until_idle

HOST = "127.0.0.1"
SETTINGS = {
    "node.name": "site",
    "discovery.type": "single-node",
    "network.host": HOST,
    "http.port": 0,
    "transport.port": 0,
    "node.portsfile": "true",
    "cluster.routing.allocation.disk.threshold_enabled": "false",
}
INDEX = {
    "settings": {
        "number_of_replicas": 0,
        "refresh_interval": -1,
        "analysis": {"analyzer": {"stemmed": {"tokenizer": "standard", "filter": ["lowercase", "snowball"]}}},
    },
    "mappings": {
        "properties": {
            "text": {"type": "text", "analyzer": "stemmed"},
            "place": {"type": "geo_point"},
            "query": {"type": "percolator"},
            "number": {"type": "integer"},
            # Filters on these spare the percolator most candidates, each of which it would parse and run.
            "category": {"type": "keyword"},
            "price": {"type": "integer_range"},
            "lat": {"type": "float_range"},
            "lon": {"type": "float_range"},
        }
    },
}
ANY_CATEGORY = "*"
BULK_SEARCHES, MATCHES_MAX = 2_000, 60_000


def _port(folder: Path) -> int | None:
    with contextlib.suppress(FileNotFoundError):
        return int((folder / "logs" / "http.ports").read_text().split()[0].rpartition(":")[2])
    return None


def _stored(number: int, search: Search) -> dict[str, Any]:
    required: list[Any] = [{"match": {"text": word}} for word in search.words]
    if search.circle:
        lat, lon, km = search.circle
        required.append({"geo_distance": {"place": {"lat": lat, "lon": lon}, "distance": f"{km}km"}})
    excluded = [{"match": {"text": word}} for word in search.without]
    west, south, east, north = search.box()
    return {
        "number": number,
        "query": {"bool": {"filter": required, "must_not": excluded}},
        "category": search.categories or ANY_CATEGORY,
        "price": {"lte": search.price or ANY_PRICE},
        "lat": {"gte": south, "lte": north},
        "lon": {"gte": west, "lte": east},
    }


def _request(listing: Event) -> dict[str, Any]:
    document = {"text": [listing["title"], listing["text"]], "place": [listing["lon"], listing["lat"]]}
    filters = [
        {"terms": {"category": [listing["category"], ANY_CATEGORY]}},
        *({"term": {field: listing[field]}} for field in ("price", "lat", "lon")),
        {"percolate": {"field": "query", "document": document}},
    ]
    # Fetching hits would run each matching query a second time; an aggregation does not.
    numbers = {"terms": {"field": "number", "size": MATCHES_MAX}}
    return {"query": {"bool": {"filter": filters}}, "size": 0, "aggs": {"numbers": numbers}}


class OpenSearchSite:
    """One shard, merged into one segment. It only matches."""

    warm_up_s = 40.0  # for the JVM's compiler

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        folder = servers.private_folder(cleanup)
        (folder / "logs").mkdir()  # for the ports file
        settings = (f"{name}={value}" for name, value in {**SETTINGS, "path.home": folder}.items())
        command = (*java_command("opensearch"), *settings)
        self.pid, port = servers.start(cleanup, command, folder, lambda: _port(folder))
        self._http = HTTPConnection(HOST, port, timeout=TIMEOUT_S)
        cleanup.callback(self._http.close)
        self._call("GET", "/_cluster/health?wait_for_status=green")
        self._call("PUT", "/searches", [INDEX])

    def load(self, searches: Sequence[Search]) -> None:
        for first in range(0, len(searches), BULK_SEARCHES):
            some = enumerate(searches[first : first + BULK_SEARCHES], first)
            lines = (line for at, one in some for line in ({"index": {"_id": at}}, _stored(at, one)))
            self._call("POST", "/searches/_bulk?filter_path=error,errors,items.*.error", lines)
        for step in ("_refresh", "_forcemerge?max_num_segments=1", "_refresh", "_flush"):
            self._call("POST", f"/searches/{step}")

    def settle(self) -> None:
        wait_until_idle(self.pid)

    def match(self, listings: list[Event]) -> list[Pair]:
        lines = (line for one in listings for line in ({"request_cache": False}, _request(one)))
        replies = self._call("POST", "/searches/_msearch?max_concurrent_searches=1", lines)["responses"]
        return [
            (listing["id"], bucket["key"])
            for listing, reply in zip(listings, replies, strict=True)
            for bucket in _checked(reply)["aggregations"]["numbers"]["buckets"]
        ]

    def _call(self, method: str, path: str, lines: Iterable[Any] = ()) -> Any:
        body = b"".join(orjson.dumps(line) + b"\n" for line in lines)
        self._http.request(method, path, body, {"Content-Type": "application/json"})
        return _checked(orjson.loads(self._http.getresponse().read()))


def _checked(reply: Any) -> Any:
    if reply.get("error") or reply.get("errors"):
        raise DriverError(f"OpenSearch refused a request: {str(reply)[:1_000]}")
    return reply
