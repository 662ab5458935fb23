"""A stand-in for the external data of the NEWS workloads."""

import zipfile
from pathlib import Path

import orjson
import pytest

from benchmarks.peers import fetch

QUERIES = {
    "boolean_queries": [
        '("solar" OR "wind farm*") W/2 "subsid*"',
        '"developi* countr*"',
        "farm AND NOT wind",
        "coal OR cafe",
    ],
    "queries": ["solar subsidy"],
}
MATCHES = {
    ("Energy", "Subsidies for new wind farms"): [0],
    ("Coal", "Subsidies for all new solar farms"): [2, 3, 4],
    ("Solar", "Subsidies in developing countries"): [1, 4],
    ("Cafés", "Developed countries"): [3],
}


def use_small_news(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch, "NEWS", folder / "news.zip")
    documents = [{"title": title, "text": text} for title, text in MATCHES]
    with zipfile.ZipFile(fetch.NEWS, "w") as archive:
        archive.writestr("prose.json", orjson.dumps({"documents": documents, **QUERIES}))
