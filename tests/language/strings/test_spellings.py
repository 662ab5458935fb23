"""Words in real listings: apostrophes, legal signs, numbers, and letters that keyboards lack."""

import re
from random import Random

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
    ("iphone", "Sprzedam iPhone'a 13", True),
    ("o neill", "O'Neill wetsuit", True),
    ("o neill wetsuit", "O'Neill's wetsuit", True),
    ("oneill wetsuit", "O'Neill's wetsuit", True),
    ("O'Neill", "O Neill", True),
    ("brien", "O'Brien", True),
    ("rock n roll", "Rock'n'Roll records", True),
    ("john", "John'll call", True),
    ("m", "I'm selling a jacket", False),
    ("I'm", "I sell", False),
    ("openssl 3.0", "OpenSSL 3.0.7 fixes a flaw", True),
    ("ios 17", "iOS 17.4 is out", True),
    ("ios 17.4", "iOS 17 is out", False),
    ("ios 17.4", "iOS 17.41", False),
    ("0.7", "OpenSSL 3.0.7", False),
    ("2 rooms", "Flat with 2.5 rooms", False),
    ("2-5 rooms", "Flat with 2.5 rooms", False),
    ("1.9 tdi", "Golf 1,9 TDI", True),
    ("2,5 zimmer", "2.5 Zimmer mit Balkon", True),
    ("disk 1", "Disk, 1,500 GB", False),
    ("1.500", "USD 1,500.00", True),
    ("1500", "1,500", False),
    ("sizes 40,42", "Sizes 40,42,44", True),
    ("42,44 only", "40,42,44 only", True),
    ("40,44", "40,42,44", False),
    ("42 42", "40,42,44", False),
    ("104", "92,98,104,110", True),
    ("98,104", "92,98,104,110", True),
    ("250", "1,250,000", False),
    ("50", "Rs 12,50,000", False),
    ("0", "0.125", True),
    ("192.168", "from 192.168.0.1", True),
    ("192.168.1", "from 192.168.1.100", True),
]
WITHOUT_ACCENTS = [
    ("\u06a9\u062a\u0627\u0628", "\u0643\u062a\u0627\u0628", True),
    ("istanbul", "\u0130stanbul'da kiral\u0131k daire", True),
    ("Hawaii", "Hawai\u02bbi", True),
    ("\u02bb", "a \u02bb b", True),
    ("80 m2", "Flat, 80 m²", True),
    ("102", "10²", False),
]
ACCENTS, STEMS = {"ignore_accents": True}, {"stemmed": "english"}


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize("modifiers", [STEMS, ACCENTS, ACCENTS | STEMS, {"stemmed": "turkish"}], ids=str)
def test_every_run_of_names_is_found_whatever_joins_them(modifiers):
    random, engine, cases = Random(1), Engine(), []
    names = ["O", "Neill", "Rock", "n", "Ankara", "da", "dell", "Acqua", "Zoë", "Київ", "x5"]
    for at in range(200):
        text = "".join(random.choice(names) + random.choice("'\u2019` -") for _ in range(5))
        first = random.randrange(5)
        phrase = " ".join(re.findall(r"\w+", text)[first : random.randint(first + 1, 5)])
        engine.subscribe(attr("title").contains_words(phrase, **modifiers), id=f"{at}")
        cases.append((phrase, text))
    for at, (phrase, text) in enumerate(cases):
        assert f"{at}" in engine.match({"title": text}), (phrase, text)
