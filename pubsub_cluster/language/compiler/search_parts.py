"""Compiles searches term by term: a search seldom repeats as a whole, but its words do.

The general compiler makes one predicate for each kind of term. The others are copies with their own phrase.
"""

import re
from typing import Any, Final

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.canonical import with_phrase
from pubsub_cluster.language.compiler.clause_plan import DERIVED, END, NOT, OR, SYNTAX
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.parts import Declined, Part, conjunction, disjunction, negation
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.dialects.search_box import Search, query_of, tree_of
from pubsub_cluster.language.dialects.search_forms import whole_number, with_numbers
from pubsub_cluster.language.dialects.search_query import Query, Words
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import Schema

# Searches within these bounds are far from the default limits, so their nodes and levels need no counting.
FIELDS_MAX, TEXT_SIZE_MAX, TERMS_MAX = 8, 256, 64
PATTERN_SIZE_BYTES_MAX = 8_192

# Such a word stands for itself in both syntaxes, and gets no warning.
_is_plain: Final = re.compile(r"(?!(?i:or|and|not)\Z|.*dj[0-9])[A-Za-z0-9][a-z0-9]*").fullmatch
_is_exclusion: Final = re.compile("-[a-z]+").fullmatch
# Nor do these: such words with a star or in quotes, and one OR between the first two or the last two terms.
_WORD: Final = r"(?!(?i:or|and|not)\b)[A-Za-z][a-z]*"
_TERM: Final = rf'(?:{_WORD}\*?|"[a-z]+(?: [a-z]+)*")'
_SIGNED: Final = rf"(?:{_TERM}|-(?=[a-z]){_WORD})"
_is_usual: Final = re.compile(
    rf"(?:{_TERM} OR {_TERM}|{_SIGNED})(?: {_SIGNED})*|(?:{_SIGNED} )+{_TERM} OR {_TERM}"
).fullmatch
_tokens: Final = re.compile(r'"[^"]*"|-|[^ ]+').findall


class SearchParts:
    """Compiles the searches that have the options of `like`; raises `Declined` or `CallerError`."""

    def __init__(self, like: Search, schema: Schema, limits: Limits, vocabulary: Vocabulary) -> None:
        if (
            len(like.fields or ()) > FIELDS_MAX
            or limits.nodes_per_subscription_max < DEFAULT_LIMITS.nodes_per_subscription_max
            or limits.nesting_depth_max < DEFAULT_LIMITS.nesting_depth_max
            or limits.string_size_bytes_max < PATTERN_SIZE_BYTES_MAX
        ):
            raise Declined
        self._like, self._schema, self._limits, self._vocabulary = like, schema, limits, vocabulary
        self._numbers: dict[str, int] = {}  # of plain words
        self._whole_numbers: dict[str, Part] = {}
        self._models: dict[tuple[Any, ...], Predicate] = {}  # by all of a term but its pattern
        self._plain_model = self._model(Words(""))

    def part(self, search: Search) -> Part:
        """Compile a search."""
        if len(search.text) > TEXT_SIZE_MAX:
            raise Declined
        return self.plain(search.text) or self._usual(search) or self._parsed(search)

    def plain(self, text: str) -> Part | None:
        """Compile a text of plain words and exclusions, which need no escapes; return None for others."""
        if len(text) > TEXT_SIZE_MAX:
            return None
        formula, numbers = "", list[int]()
        for word in text.split(" "):
            number = self._numbers.get(word)
            if number is None:
                if word[:1] == "-" and _is_exclusion(word):
                    formula += NOT
                    word = word[1:]
                if not _is_plain(word):
                    return None
                if word.isdigit() and self._like.fields:
                    part = self._whole_numbers.get(word) or self._of_query(with_numbers(Words(word)), {})
                    self._whole_numbers[word] = part
                    formula += part.formula
                    numbers += part.numbers
                    continue
                if (number := self._numbers.get(word)) is None:
                    predicate = with_phrase(self._plain_model, word)
                    number = self._numbers[word] = self._vocabulary.add(predicate)
            formula += DERIVED
            numbers.append(number)
        return Part(formula, numbers)

    def _usual(self, search: Search) -> Part | None:
        """Compile the most common uses of the syntax, which then need neither the parser nor the linter."""
        if not _is_usual(search.text) or (search.syntax != "full" and "*" in search.text):
            return None
        formula, closing, numbers = "", "", []
        for token in _tokens(search.text):
            if token == "-":
                formula += NOT
            elif token == "OR":
                formula, closing = formula.removesuffix(DERIVED) + OR + DERIVED, END
            else:
                term = Words(token.strip('"'), None, search.has_exact_quotes and token[0] == '"')
                numbers.append(self._number(term))
                formula, closing = formula + DERIVED + closing, ""
        return Part(formula, numbers)

    def _parsed(self, search: Search) -> Part:
        if search.may_need_point:
            raise Declined
        part = self._of_query(query_of(search), {})
        return Part(part.formula + SYNTAX, part.numbers)

    def _of_query(self, query: Query, field_of: dict[str, str | None]) -> Part:
        """Compile a query; `field_of` has the patterns so far."""
        if isinstance(query, Words):
            # The general compiler may join a pattern's fields.
            if field_of.setdefault(query.pattern, query.field) != query.field or len(field_of) > TERMS_MAX:
                raise Declined
            return self._equalities(query) if query.is_number else Part(DERIVED, (self._number(query),))
        parts = [self._of_query(one, field_of) for one in query.operands]
        if query.operator == "NOT":
            return negation(parts[0])
        return conjunction(parts) if query.operator == "AND" else disjunction(parts, self._vocabulary)

    def _equalities(self, term: Words) -> Part:
        """Compile a term that equals a number. A declared field is a string, or its words are refused."""
        number = whole_number(term.pattern)
        names = [term.field] if term.field else dict.fromkeys(self._like.fields or ())
        numbers = [
            self._vocabulary.add(Predicate(PredicateKind.RANGE, name, ValueKind.NUMBER, number, number))
            for name in names
            if self._schema.get(name) is None
        ]
        return Part(OR + DERIVED * len(numbers) + END, numbers)

    def _number(self, term: Words) -> int:
        return self._vocabulary.add(with_phrase(self._model(term), term.pattern))

    def _model(self, term: Words) -> Predicate:
        """Return a predicate that differs from a term's only in its phrase."""
        model = self._models.get(term[1:])
        if model is None:
            tree = tree_of(term._replace(pattern="x"), self._like, self._limits)
            model = self._models[term[1:]] = normalise(tree, self._schema, self._limits).predicates[0]
            self._vocabulary.room -= FIELDS_MAX
        return model
