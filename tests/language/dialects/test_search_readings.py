"""A search that is likely to be meant otherwise gets a warning with its reading."""

import pytest

from pubsub_cluster import Engine, search

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

READINGS = {
    "data engineer OR web developer": "data AND (engineer OR web) AND developer",
    "iphone 14 or iphone 15": "iphone AND (14 OR iphone) AND 15",
    "stroke OR heart attack OR angina": "(stroke OR heart) AND (attack OR angina)",
    "developer -senior OR lead": "developer AND (NOT senior OR lead)",
    "oil, gas, coal": "oil AND gas AND coal",
    "python not senior": 'python AND "not" AND senior',
    '"data OR "web developer" OR tester': '"data OR" AND web AND (developer" OR tester)',
    "“red bike": "“red AND bike",
    '"stove$"': "stove$",
    "asthma[tiab]": "asthma[tiab]",
    "solar adj3 farm": "solar AND adj3 AND farm",
    "lease /s breach": "lease AND /s AND breach",
    "東京 \uff2f\uff32 大阪": "東京 AND \uff2f\uff32 AND 大阪",
    "bike price<500": "bike AND price<500",
    "(java or kotlin) and android": '(java OR kotlin) AND "and" AND android',
    "developer - (senior OR lead)": "developer AND (senior OR lead)",
    '"chief * officer"': '"chief officer"',
    "price:4.5": "price:4.5",
    "error NOT price:040": "error AND NOT price:040",
    "price:1..5": "price:1..5",
    "price:[1 to 5]": "price:1 AND to AND 5]",
}


def messages(typed):
    made = Engine().subscribe(search(typed, ["title", "price"]))
    return [one.message for one in made.warnings if one.code == "search_syntax"]


def test_a_warning_shows_the_reading():
    for typed, reading in READINGS.items():
        assert [one.partition(" read as ")[2] for one in messages(typed)] == [f"`{reading}`."], typed


def test_a_text_without_a_word_gets_a_warning():
    for typed in "/", "???", "€", '""', "-", "…":
        assert messages(typed) == [f"`{typed}` has no word to search for, so it finds everything."]


def test_clear_searches_get_none():
    for typed in (
        "",
        " ",
        "bike red OR blue",
        '"a b" OR "c, and not d"',
        '27" monitor',
        "1,500 US$",
        "🚲",
        "a - b",
        "price:500 -price:404",
    ):
        assert messages(typed) == [], typed
