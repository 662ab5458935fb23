"""Searches on real articles. A rule is one condition, whose constant is the search's expression."""

import functools
import warnings
from collections.abc import Iterable
from random import Random

import orjson

from benchmarks.peers import fetch
from benchmarks.workloads.conditions import Draw, Event, Rule
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster import search
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Or
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.word_patterns import split_pattern
from pubsub_cluster.language.syntax.python_form import to_expression
from pubsub_cluster.language.syntax.text_writer import format_text

FIELDS, LANGUAGE = ("title", "text"), "english"
ARTICLES = 295
"""Their sizes differ widely, so a round has each of them once."""
_STEMS = Reading(by_words=True, ignore_accents=True, stemmed=LANGUAGE, compounds=True)
_AS_LETTERS = str.maketrans("0123456789", "bcdfghjkmn")


def draw(rng: Random, count: int, is_boolean: bool = False) -> Draw:
    """Return searches of a few words, after the Boolean ones if those are wanted, and the articles.

    Each pass over the articles adds another word to them, so that no cache of whole texts can answer.
    """
    data = fetch.news()
    queries, articles = (data["boolean_queries"] if is_boolean else []) + data["queries"], data["documents"]

    def rule(number: int) -> Rule:
        with warnings.catch_warnings(action="ignore"):  # advice for the query's author
            condition = search(queries[number % len(queries)], FIELDS, LANGUAGE, syntax="full")
        return [("", "search", to_expression(condition))]

    def event(number: int) -> Event:
        turn, at = divmod(number, len(articles))
        if at == 0:
            rng.shuffle(articles)  # the oracle checks only the first events of a round
        return {name: f"{articles[at][name]} qzx{str(turn).translate(_AS_LETTERS)}" for name in FIELDS}

    return Draw(list(map(rule, range(count))), rule, event)


def expression(rule: Rule) -> bytes:
    """Return a search in this project's text form."""
    return format_text(rule[0][2]).encode()


def form(rule: Rule) -> bytes:
    """Return a search's tree as JSON, for ``lucene/News.java``."""
    return orjson.dumps(_tree(rule[0][2]))


def _tree(node: Expression) -> tuple[object, ...]:
    if isinstance(node, Atom):
        terms, distance = split_pattern(str(node.value))
        return ("words", distance, *map("|".join, terms))
    if isinstance(node, Not):
        return _tree(node.child.child) if isinstance(node.child, Not) else ("not", _tree(node.child))
    assert isinstance(node, And | Or)
    # Lucene has title and text in one field, so their conditions become one.
    children = list(dict.fromkeys(map(_tree, node.children)))
    return children[0] if len(children) == 1 else ("and" if isinstance(node, And) else "or", *children)


class NewsOracle(Oracle):
    """The naive matcher. To save time, it skips a search if the article lacks a stem that it requires."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self._required: list[set[str]] = []
        self._matcher = functools.cache(self._new_matcher)
        super().__init__(rules)

    def add(self, rules: Iterable[Rule]) -> None:
        """Append searches."""
        for rule in rules:
            self._required.append(_required_stems(rule[0][2]))
            self.rules.append(rule)

    def match(self, event: bytes) -> list[int]:
        """Return the sorted numbers of the searches that find an article."""
        article = orjson.loads(event)
        stems = {stem for name in FIELDS for stem in _STEMS.text(article[name]).lower().split()}
        candidates = (number for number, required in enumerate(self._required) if required <= stems)
        return [number for number in candidates if self._matcher(number).match(article)]

    def _new_matcher(self, number: int) -> NaiveMatcher:
        matcher = NaiveMatcher()
        matcher.subscribe("search", self.rules[number][0][2])
        return matcher


def _required_stems(node: Expression) -> set[str]:
    if isinstance(node, And | Or):
        first, *others = map(_required_stems, node.children)
        return first.union(*others) if isinstance(node, And) else first.intersection(*others)
    stem = _STEMS.plain_word(str(node.value)) if isinstance(node, Atom) and node.stemmed else None
    return {stem.strip()} if stem else set()
