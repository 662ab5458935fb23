"""Only the files in which an earlier release may have misread a search are compiled again."""

import pytest

from pubsub_cluster import attr, point
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.shm.files import packed_file
from pubsub_cluster.shm.files.outdated import has_outdated_phrases


@pytest.mark.parametrize("is_check", [False, True])
@pytest.mark.parametrize("stemmed", [None, "english"])
@pytest.mark.parametrize(
    ("phrase", "version", "expected"),
    [
        ("(-kids)", 2, True),
        ('("data', 2, True),
        ("(e-bike)", 2, False),
        ('wide"', 2, False),
        ("6", 2, True),
        ("iphone 6", 3, True),
        ("10°C)", 3, True),
        ("$5off", 3, True),
        ("US", 3, False),
        ("US trad*", 3, True),
        ("U.S. trad*", 3, True),
        ("us trad*", 3, False),
        ("US trad*", 4, False),
        ("U.S. trad*", 4, False),
        ("b2b", 3, False),
        ("6", 4, False),
        ("(-kids)", 3, False),
    ],
)
def test_a_misread_phrase_outdates_an_old_snapshot(
    tmp_path, monkeypatch, phrase, version, expected, stemmed, is_check
):
    monkeypatch.setitem(packed_file.CONTENT_VERSIONS, "snapshot", version)
    writer = CatalogueWriter.in_memory(1 << 10)
    rule = (attr("t").matches_words if "*" in phrase else attr("t").contains_words)(phrase, stemmed=stemmed)
    if is_check:
        rule = (attr("u").contains_words("x") & rule) | ~point("lat", "lon").within(meters=5, lat=1, lon=2)
    form = normalise(rule.expression)
    writer.append(1, "a", "ann", form, None, None)
    with packed_file.PackedWriter(tmp_path / "s", "snapshot") as file:
        for name, column in pack_catalogue(writer.columns, writer.counts(), 0).columns.items():
            file.add(name, column)
        file.finish({})
    with packed_file.opened(tmp_path / "s", "snapshot") as file:
        assert has_outdated_phrases(file) == expected
