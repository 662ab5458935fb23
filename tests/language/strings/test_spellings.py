"""Words in real listings: apostrophes, legal signs, numbers, and letters that keyboards lack."""

import pytest

from pubsub_cluster import Engine, attr

WITH_EITHER = [
    ("womens jacket", "Women's jacket, blue", True),
    ("women's jacket", "Womens jacket", True),
    ("women's jacket", "WOMEN\u2019S JACKET", True),
    ("driver license", "Needs a driver's license", True),
    ("Oslo S", "Oslo's best cafe", False),
    ("obrien", "O'Brien", True),
    ("levi`s", "Levi\u00b4s", True),
    ("lacqua", "L'Acqua", True),
    ("42", "Gr. 40,42,44", True),
    ("500", "1,500,000", False),
    ("can", "can't", False),
    ("bike", "a 'bike'", True),
    ("80s", "the 80's", True),
    ("510", "5'10", False),
    ("appartement", "L'appartement", True),
    ("hôtel", "près de l\u2019hôtel", True),
    ("acqua", "dell'acqua", True),
    ("lego star wars", "LEGO® Star Wars™ X-Wing", True),
    ("switch™ oled", "Nintendo Switch OLED", True),
    ("™", "Switch™", True),
    ("™", "Switch", False),
    ("5 rooms", "Flat with 2.5 rooms", False),
    ("2.5 rooms", "Flat with 2.5 rooms.", True),
    ("500 GB", "Disk, 1,500 GB", False),
    ("5 rooms", "Floor 2, 5 rooms", True),
    ("red", "blue,red.Green", True),
]
WITHOUT_ACCENTS = [
    ("\u06a9\u062a\u0627\u0628", "\u0643\u062a\u0627\u0628", True),
    ("Hawaii", "Hawai\u02bbi", True),
    ("\u02bb", "a \u02bb b", True),
    ("80 m2", "Flat, 80 m²", True),
    ("102", "10²", False),
]
ACCENTS, STEMS = {"ignore_accents": True}, {"stemmed": "english"}


@pytest.mark.parametrize(
    ("modifiers", "cases"),
    [
        (STEMS, WITH_EITHER),
        (ACCENTS, WITH_EITHER + WITHOUT_ACCENTS),
        (ACCENTS | STEMS, WITH_EITHER + WITHOUT_ACCENTS),
        ({}, [("Oslo S", "Oslo's", True), ("5 rooms", "2.5 rooms", True), ("a b", "a™ b", False)]),
    ],
    ids=["stems", "accents", "both", "neither"],
)
@pytest.mark.parametrize("is_built", [False, True])
def test_phrases_in_listings(modifiers, cases, is_built):
    engine = Engine()
    for at, (phrase, _, _) in enumerate(cases):
        words = attr("title").contains_words(phrase, ignore_case=True, **modifiers)
        engine.subscribe(words, id=f"{at}")
        engine.subscribe(attr("items").any(words & (attr("n") == 1)), id=f"{at} in any")
    if is_built:
        engine.rebuild()
    for at, (phrase, text, is_found) in enumerate(cases):
        ids = engine.match({"title": text, "items": [{"title": text, "n": 1}]})
        assert (f"{at}" in ids, f"{at} in any" in ids) == (is_found, is_found), (phrase, text)
