"""Spellings from other languages get advice, which is right and fails nothing."""

from __future__ import annotations

import re
import warnings

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.lint.findings import COST_CODE
from pubsub_cluster.language.lint.linter import lint

ADVICE = {
    "status:active": 'status = "active"',
    "NOT code:404": "code = 404",
    r"t LIKE r'C:\Users\*\app.exe'": r"r'C:\\Users\\*\\app.exe'",
    r"t LIKE 'C:\\Users\\*'": r"r'C:\\Users\\*'",
    r"t LIKE r'*\cmd.exe'": r"r'*\\cmd.exe'",
    r"t LIKE r'\\host\share*'": r"r'\\\\host\\share*'",
    r"t MATCHES 'C:\\Windows\\System32'": r"r'C:\\Windows\\System32'",
    r"t MATCHES 'C:\temp\.*\.exe'": r"r'C:\\temp\\.*\.exe'",
    r"t MATCHES '\bcafé\b'": "CONTAINS WORDS",
    r"t MATCHES '\b(café|tea)\b'": "CONTAINS WORDS",
    r"t MATCHES '(?i)\b(?:oil|énergi)'": "CONTAINS WORDS",
    "t MATCHES 'disk.{,20}full'": "{0,20}",
    "ip IN ('10.0.0.0/8')": 'IN_NETWORK "10.0.0.0/8"',
    "ip = '10.0.0.0/8'": 'IN_NETWORK "10.0.0.0/8"',
    "ip NOT IN ('::1', 'fe80::/10')": 'IN_NETWORK "fe80::/10"',
}
SOUND = [
    "aws:secure = TRUE", "`aws:secure`", "dc:title = 'a'", r"t LIKE r'C:\\Users\\*'", r"t LIKE r'5\**'",
    r"t MATCHES r'C:\\Windows\\\w+'", r"t MATCHES 'id:\sabc'", r"t MATCHES '\bcafés\b'",
    r"t MATCHES '\bcafé\b' IGNORE ACCENTS", r"t MATCHES r'é\\b'", r"t MATCHES 'a\{,2}[{,2}]'",
    "ip IN_NETWORK '10.0.0.0/8'", "source = '0.0.0.0/0'", "cidr IN ('10.0.0.0/8', 'a')", "day = '1/2'",
    "t CONTAINS '10.0.0.0/8'",
]  # fmt: skip


@pytest.mark.parametrize("around", ["{}", "a = 1 AND {}", "{} OR a = 1", "ALL x ({})"])
@pytest.mark.parametrize("condition", [*ADVICE, *SOUND])
def test_the_advice_has_the_right_spelling(condition, around):
    engine, text = Engine(), around.format(condition)
    with warnings.catch_warnings(record=True):
        warnings.simplefilter("error")
        results = [*engine.subscribe_many([{"expr": text}] * 3), engine.subscribe(text)]
    for result in results:
        messages = [one.message for one in result.warnings if one.code != COST_CODE]
        assert len(messages) == (condition in ADVICE)
        assert all(ADVICE[condition] in message for message in messages)


def test_the_error_for_a_path_in_like_advises_a_pattern_that_matches():
    engine = Engine()
    with pytest.raises(PubSubError) as refused:
        engine.subscribe(r"t LIKE 'C:\Users\*'")
    engine.subscribe("t LIKE " + re.search("r'[^']+'", refused.value.remedy)[0])
    assert engine.match({"t": r"C:\Users\ann"})


def test_advice_hides_no_other_warning():
    text = " AND ".join(f"f{n}:v" for n in range(6)) + " AND z > 2 AND z < 1"
    assert lint(text)[0].code == "contradiction"
    assert [one.code for one in lint(r"t LIKE r'%\cmd.exe'")] == ["sql_wildcard"]
