"""The marketplace's searches in the comparison. A rule is one condition, whose constant is the `Search`."""

from collections import defaultdict
from collections.abc import Iterable

import orjson

from benchmarks.workloads.conditions import Rule
from benchmarks.workloads.marketplace import words_in
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.language.syntax.python_form import to_expression
from pubsub_cluster.language.syntax.text_writer import format_text


def expression(rule: Rule) -> bytes:
    """Return a search in this project's text form."""
    return format_text(to_expression(rule[0][2].expression())).encode()


def form(rule: Rule) -> bytes:
    """Return a search for the Lucene driver: ``words|excluded words|price|categories|lat lon km``."""
    words, without, price, categories, circle = rule[0][2]
    parts = words, without, [price or ""], categories, circle or ()
    return "|".join(" ".join(map(str, part)) for part in parts).encode()


class SearchOracle(Oracle):
    """Searches, grouped by one of their words."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self._by_word: dict[str, list[int]] = defaultdict(list)
        super().__init__(rules)

    def add(self, rules: Iterable[Rule]) -> None:
        """Append searches."""
        for rule in rules:
            self._by_word[rule[0][2].key].append(len(self.rules))
            self.rules.append(rule)

    def match(self, event: bytes) -> list[int]:
        """Return the sorted numbers of the searches that find a listing."""
        words = words_in(listing := orjson.loads(event))
        candidates = (number for word in words for number in self._by_word[word])
        return sorted(number for number in candidates if self.rules[number][0][2].matches(listing, words))
