"""An excerpt shows each required part of a rule, in whole sentences."""

import pickle
import random

import msgspec
import pytest

from pubsub_cluster import attr, excerpt, highlight, search

GAP = " Nothing else was decided at the meeting, which went on until late in the evening. "
WORDS = ["oil", "gas", "coal", "wind", "strike", "port", "rail", "bank", "tax", "vote", "farm", "ship"]


def shown(rule, event):
    return excerpt(event, highlight(rule, event), tag="b")


def typed(text):
    return search(text, fields=["title", "text"], stemmed="english", syntax="full")


@pytest.mark.parametrize("is_list", [False, True])
def test_each_of_three_groups_is_shown_whatever_precedes_it(is_list):
    draw = random.Random(1)
    for _ in range(30):
        words = draw.sample(WORDS, len(WORDS))
        groups = [words[at : at + draw.randint(1, 4)] for at in (0, 4, 8)]
        sentences = draw.sample([f"The {word}{end} came." for word in WORDS for end in ("", "s")], 24)
        rule = typed(" ".join(f"({' OR '.join(group)})" for group in groups))
        for each in rule, rule.expression:
            text = shown(each, {"text": sentences if is_list else GAP.join(sentences)})
            assert all(any(f"<b>{word}" in text for word in group) for group in groups)


def test_one_whole_alternative_is_shown():
    event = {"text": GAP.join(f"The {word} came." for word in WORDS)}
    text = shown(typed("((oil AND tax) OR (gas AND coal)) AND ship"), event)
    assert all(f"<b>{word}</b>" in text for word in ("oil", "tax", "ship"))


def test_words_come_before_filters():
    rule = (attr("status") == "live") & (attr("kind") == "sport") & (attr("city") == "Leeds") & typed("bike")
    event = {"status": "live", "kind": "sport", "city": "Leeds", "text": "Road bike"}
    assert shown(rule, event) == "<b>live</b> … <b>sport</b> … Road <b>bike</b>"


@pytest.mark.parametrize(
    ("between", "is_joined"),
    [("\n", True), ("\r\n  ", True), ("\n\n", False), ("\r\n \r\n", False), ("\n- ", False)],
)
def test_a_wrapped_line_ends_no_sentence(between, is_joined):
    text = shown(
        typed("merger"), {"text": f"{GAP * 2}They will not approve the{between}Merger{between}today.{GAP}"}
    )
    assert ("will not approve" in text, "today" in text) == (is_joined, is_joined)


def test_highlights_can_still_be_stored_and_filtered():
    event = {"text": "oil and gas"}
    places = highlight(typed("oil gas"), event)
    assert pickle.loads(pickle.dumps(places)) == places
    assert msgspec.json.encode(places) == msgspec.json.encode([*places])
    assert excerpt(event, places[1:], tag="b") == "oil and <b>gas</b>"
