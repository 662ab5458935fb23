"""Saved searches in a private PostgreSQL with PostGIS, which listens only on a socket in its folder."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import orjson
import psycopg

from benchmarks.peers import servers
from benchmarks.peers.process import DriverError
from benchmarks.peers.sites import ANY_PRICE, RECEIVED_MAX, Pair
from benchmarks.workloads.marketplace import Event, Search
from pubsub_cluster.papers.common.measuring.clock import wait_until_idle

DEBIAN_FOLDER = Path("/usr/lib/postgresql")
INSTALL = (
    "install PostgreSQL with PostGIS (apt install postgresql postgresql-postgis), or select other servers"
)
SETTINGS = {
    "listen_addresses": "",
    "shared_buffers": "512MB",  # holds a million searches
    "work_mem": "32MB",
    "maintenance_work_mem": "256MB",
    # Compiling, parallel workers and planning each cost more than these short queries.
    "jit": "off",
    "max_parallel_workers_per_gather": "0",
    "plan_cache_mode": "force_generic_plan",
    # The plans are made while the tables are empty, and must still use the indexes later.
    "enable_seqscan": "off",
    "enable_hashjoin": "off",
    "enable_mergejoin": "off",
}
SCHEMA = """
    CREATE EXTENSION postgis;
    CREATE TABLE listing (id int PRIMARY KEY, body jsonb);
    CREATE TABLE told (listing_id int, search_id int, PRIMARY KEY (listing_id, search_id));
    CREATE TABLE outbox (
        position bigint GENERATED ALWAYS AS IDENTITY (CACHE 1000) PRIMARY KEY, listing_id int, owner int);
    CREATE TEMP TABLE form (
        id int, typed text, word text, categories text[], price int, area box, lat float8, lon float8, km int)
"""
# A search is indexed by one of its stems with each of its categories, and stored near those of the same word.
INDEX = """
    CREATE TABLE search AS
        SELECT id, id AS owner, price, area, km * 1000.0::float8 AS radius,
            ST_Point(lon, lat, 4326)::geography AS centre,
            typed, websearch_to_tsquery('english', typed) AS query,
            ARRAY(SELECT (ts_lexize('english_stem', word))[1] || ' ' || unnest(categories)) AS terms
        FROM form ORDER BY word;
    DROP TABLE form;
    ALTER TABLE search ADD PRIMARY KEY (id);
    CREATE INDEX ON search USING gin (terms) WITH (fastupdate = off)
"""
_MATCHED = """
    WITH batch AS (SELECT body FROM jsonb_array_elements(%s::jsonb) body),
    parsed AS MATERIALIZED (
        SELECT id, price, category, point(lon, lat) AS spot, ST_Point(lon, lat, 4326)::geography AS place,
            to_tsvector('english', title || ' ' || text) AS document
        FROM batch, jsonb_to_record(body)
            AS (id int, title text, text text, status text, category text, price int, lat float8, lon float8)
        WHERE status = 'live'),
    matched AS (
        SELECT parsed.id AS listing_id, hit.id AS search_id, owner
        FROM parsed, LATERAL (
            SELECT id, owner, centre, radius FROM search
            WHERE terms && ARRAY(
                    SELECT stem || ' ' || unnest(ARRAY[category, ''])
                    FROM unnest(tsvector_to_array(document)) stem)
                AND parsed.price <= search.price AND area @> spot AND document @@ query
            OFFSET 0) hit
        WHERE centre IS NULL OR ST_DWithin(centre, place, radius, false))
"""
MATCH = f"{_MATCHED} SELECT listing_id, search_id FROM matched"
TELL = f"""{_MATCHED},
    saved AS (
        INSERT INTO listing SELECT (body -> 'id')::int, body FROM batch
        ON CONFLICT (id) DO UPDATE SET body = excluded.body),
    news AS (INSERT INTO told SELECT listing_id, search_id FROM matched ON CONFLICT DO NOTHING RETURNING *)
    INSERT INTO outbox (listing_id, owner) SELECT listing_id, owner FROM news JOIN search ON id = search_id
"""
RECEIVE = f"""
    WITH received AS (
        DELETE FROM outbox WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM outbox ORDER BY position LIMIT {RECEIVED_MAX} FOR UPDATE SKIP LOCKED))
        RETURNING listing_id, owner)
    SELECT (SELECT body FROM listing WHERE id = listing_id), array_agg(owner)
    FROM received GROUP BY listing_id
"""


def programs() -> Path:
    """Return the folder of the server's programs: on the PATH, or else Debian's newest."""
    if found := shutil.which("initdb"):
        return Path(found).resolve().parent
    if installed := list(DEBIAN_FOLDER.glob("*/bin/initdb")):
        return max(installed, key=lambda path: float(path.parts[-3])).parent
    raise DriverError(f"initdb is not on the PATH: {INSTALL}")


def _connect(folder: Path) -> psycopg.Connection[Any] | None:
    with contextlib.suppress(psycopg.OperationalError):
        return psycopg.connect(host=str(folder), user="site", dbname="postgres", autocommit=True)
    return None


class PostgresLink:
    """Publishes and receives on one connection."""

    def __init__(self, db: psycopg.Connection[Any]) -> None:
        self._db = db

    def publish(self, listings: list[Event]) -> None:
        self._db.execute(TELL, [orjson.dumps(listings).decode()], prepare=True)

    def flush(self) -> None:
        """Each statement has waited for its commit."""

    def receive(self) -> list[Pair]:
        with self._db.transaction():  # its commit is the acknowledgement
            rows = self._db.execute(RECEIVE, prepare=True).fetchall()
            return [(body["id"], owner) for body, owners in rows for owner in owners]


def _link(folder: Path) -> PostgresLink:
    if (db := _connect(folder)) is None:
        raise DriverError("PostgreSQL takes no further connection")
    return PostgresLink(db)


class PostgresSite:
    """One statement matches a batch, remembers the pairs and fills an outbox. Commits are synchronous."""

    warm_up_s = 2.0

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        tools, folder = programs(), servers.private_folder(cleanup)
        self.folder, self.connect = folder, _link
        user = None if os.geteuid() else "nobody"  # it refuses to run as root
        if user:
            shutil.chown(folder, user)
        create = (
            tools / "initdb",
            "--username=site",
            "--auth=trust",
            "--encoding=UTF8",
            "--locale=C",
            "data",
        )
        done = subprocess.run(create, cwd=folder, user=user, capture_output=True, text=True, check=False)
        if done.returncode:
            raise DriverError(f"initdb failed with status {done.returncode}:\n{done.stderr}")
        settings = (f"--{name}={value}" for name, value in SETTINGS.items())
        command = (str(tools / "postgres"), "-D", "data", "-k", str(folder), *settings)
        self.pid, self._db = servers.start(
            cleanup, command, folder, lambda: _connect(folder), signal.SIGINT, user
        )
        cleanup.callback(self._db.close)
        if not self._db.execute("SELECT 1 FROM pg_available_extensions WHERE name = 'postgis'").fetchone():
            raise DriverError(f"PostGIS is missing: {INSTALL}")
        self._db.execute(SCHEMA)

    def load(self, searches: Sequence[Search]) -> None:
        with self._db.cursor().copy("COPY form FROM STDIN") as copy:
            for number, one in enumerate(searches):
                area, circle = "({},{}),({},{})".format(*one.box()), one.circle or (None, None, None)
                wishes = one.typed, one.key, one.categories or [""], one.price or ANY_PRICE
                copy.write_row((number, *wishes, area, *circle))
        self._db.execute(INDEX)
        self._db.execute("VACUUM ANALYZE search")
        self._db.execute("CHECKPOINT")

    def settle(self) -> None:
        wait_until_idle(self.pid)

    def match(self, listings: list[Event]) -> list[Pair]:
        return self._db.execute(MATCH, [orjson.dumps(listings).decode()], prepare=True).fetchall()

    def begin_telling(self) -> None:
        """The tables are there already."""

    def tell(self, listings: list[Event]) -> list[Pair]:
        link = PostgresLink(self._db)
        link.publish(listings)
        return [pair for pairs in iter(link.receive, []) for pair in pairs]

    def tidy(self) -> None:
        """Do now what autovacuum and the checkpointer would do after the clock has stopped."""
        self._db.execute("VACUUM listing, told, outbox")
        self._db.execute("CHECKPOINT")
