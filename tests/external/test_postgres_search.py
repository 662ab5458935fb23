"""The search box against PostgreSQL's `websearch_to_tsquery`, with the differences that the guide lists."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from random import Random

import pytest

from pubsub_cluster import Engine, search
from tests.external.servers import HOST, free_ports
from tests.support.searches import FIELDS, random_listing, random_search, typed

pytestmark = [
    pytest.mark.external,
    pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning"),
]


@pytest.fixture(scope="module")
def ask():
    """Returns, for each list of queries that must all hold, the numbers of the listings that it finds."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    assert found, "PostgreSQL is not installed: apt-get install postgresql"
    programs, (port,) = Path(found).resolve().parent, free_ports(1)
    user = "nobody" if os.geteuid() == 0 else None  # the server refuses to run as root

    with tempfile.TemporaryDirectory() as folder:

        def run(program, *arguments, given=None):
            options = {
                "cwd": folder,
                "user": user,
                "capture_output": True,
                "encoding": "utf-8",
                "timeout": 300,
            }
            done = subprocess.run([programs / program, *arguments], input=given, **options)
            assert done.returncode == 0, done.stderr
            return done.stdout

        def answers(language, searches, listings):
            # The word between the fields keeps a phrase within one of them.
            texts = [" between2fields ".join(listing.values()) for listing in listings]
            script = f"""
                CREATE TEMP TABLE listing AS SELECT n - 1 AS n, to_tsvector('{language}', body) AS words
                FROM json_array_elements_text($json${json.dumps(texts)}$json$) WITH ORDINALITY t(body, n);
                SELECT (SELECT coalesce(jsonb_agg(n ORDER BY n), '[]')
                        FROM listing WHERE words @@ ALL(queries))
                FROM json_array_elements($json${json.dumps(searches)}$json$) WITH ORDINALITY t(parts, place),
                LATERAL (SELECT array_agg(websearch_to_tsquery('{language}', part)) AS queries
                         FROM json_array_elements_text(parts) part) q ORDER BY place;"""
            target = f"postgresql://test@{HOST}:{port}/postgres"
            return list(
                map(json.loads, run("psql", "-XqAt", "-vON_ERROR_STOP=1", target, given=script).splitlines())
            )

        if user:
            shutil.chown(folder, user)
        run("initdb", "-Ddata", "-Utest", "-Atrust", "-EUTF8", "--locale=C.UTF-8", "--no-sync")
        run("pg_ctl", "start", "-Ddata", "-llog", "-o", f"-h {HOST} -p {port} -k ''")
        try:
            yield answers
        finally:
            run("pg_ctl", "stop", "-Ddata", "-mimmediate")


def ours(language, texts, listings):
    engine, found = Engine(), [[] for _ in texts]
    for at, text in enumerate(texts):
        engine.subscribe(
            search(text, FIELDS, None if language == "simple" else language, syntax="simple"), id=str(at)
        )
    engine.rebuild()
    for number, listing in enumerate(listings):
        for id in engine.match(listing):
            found[int(id)].append(number)
    return found


@pytest.mark.parametrize("language", ["simple", "english"])
def test_generated_searches_find_the_same_listings(ask, language):
    draw = Random(3)
    searches, listings = (
        [random_search(draw) for _ in range(2_000)],
        [random_listing(draw) for _ in range(200)],
    )
    # There, OR joins all that is before it with all that follows, so a search with one is asked in parts.
    queries = [list(map(typed, one.groups)) if " OR " in one.text else [one.text] for one in searches]
    expected = ask(language, queries, listings)
    assert 20_000 < sum(map(len, expected)) < 380_000
    assert ours(language, [one.text for one in searches], listings) == expected


@pytest.mark.parametrize(
    ("language", "text", "title", "is_found_here"),
    [
        ("simple", "bike red OR blue", "blue car", False),
        ("english", "the who live", "live", False),
        ("simple", "", "bike", True),
        ("simple", "...", "bike", True),
        ("simple", "bike - red", "red bike", True),
        ("simple", "--red", "red", False),
        ("simple", '"red bike', "bike red", True),
        ("simple", "C++", "C#", False),
        ("simple", "example", "www.example.com", True),
        ("simple", "womens", "Women's", True),
    ],
)
def test_the_listed_differences(ask, language, text, title, is_found_here):
    listings = [{"title": title}]
    assert ours(language, [text], listings) == [[0] * is_found_here]
    assert ask(language, [[text]], listings) == [[0] * (not is_found_here)]
