"""Compiles a rule from its conditions, each of which is parsed, checked and numbered only once.

A *condition* is an operand of the rule's outer AND, and is cached under its exact source text::

    kind = 'bike' AND (price < 90 OR sold = FALSE) AND POINT(lat, lon) WITHIN 5 km OF (48.1, 11.5)
    -------------     ----------------------------     -------------------------------------------

The text is split at `` AND ``, and the JSON form at ``},{``. A wrong split is harmless, because a source text
is remembered only after it has parsed as a whole condition. The formulas of the conditions then give the
clauses (`clause_plan`), so no tree is built.

This module raises no error. It declines invalid rules, unsatisfiable atoms, tags, dialects other than
searches and SQL, and all checks but one required circle or ANY.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Any, Final

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.canonical import RANGE
from pubsub_cluster.language.compiler.clause_plan import ATOM, OR, clause_plan_of, normalise_formula
from pubsub_cluster.language.compiler.json_parts import JsonParts, json_conditions
from pubsub_cluster.language.compiler.parts import MEMBERS_PER_ENTRY, Declined, Part, PartCache
from pubsub_cluster.language.compiler.text_parts import TextParts, text_conditions
from pubsub_cluster.language.compiler.vocabulary import Form, NumberedForm, Vocabulary
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema

PART_CACHE_MAX = 65_536
CLAUSE_PLANS_MAX, FORMULA_SIZE_MAX = 512, 512
KNOWN_SIZE_BYTES_MAX = 1_024  # bounds the time of look-ups, which no budget counts

_DECLINED: Final = Declined, PubSubError, msgspec.MsgspecError, UnicodeError, RecursionError
_decode_json: Final = msgspec.json.Decoder().decode


class ConditionCompiler:
    """Compiles rules for one schema and set of limits. Not thread-safe."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self._schema, self._limits = schema, limits
        self._has_unique = schema.has_unique
        # Each node or list member takes at least a byte, so this also bounds the node count.
        self._size_bytes_max = limits.nodes_per_subscription_max if limits.nesting_depth_max >= 1 else 0
        self._known_size_bytes_max = min(self._size_bytes_max, KNOWN_SIZE_BYTES_MAX)
        self._clause_plan = lru_cache(CLAUSE_PLANS_MAX)(partial(clause_plan_of, limits))
        self._renew()

    def _renew(self) -> None:
        """Forget all conditions. Existing forms keep the old vocabulary alive."""
        self._vocabulary = Vocabulary()
        self._part_cache = PartCache(self._vocabulary)
        self._json = JsonParts(self._schema, self._limits, self._vocabulary, self._part_cache)
        self._text = TextParts(self._schema, self._limits, self._vocabulary, self._part_cache)

    def read(self, data: bytes) -> Form | None:
        """Compile the JSON form, or the text form as a JSON string; return None for a declined rule."""
        if len(data) > self._size_bytes_max:
            return None
        if self._vocabulary.room <= 0 or len(self._part_cache) >= PART_CACHE_MAX:
            self._renew()
        try:
            if data[:1] != b'"':
                return self._joined(json_conditions(data), self._json.part)
            text = _decode_json(data)
            try:
                return self._joined(text_conditions(text), self._text.part)
            except Declined:
                return self._joined([text], self._text.whole)
        except _DECLINED:
            return None

    def known_text(self, text: str, size_bytes: int) -> Form | None:
        """Do what `read` does for an AND of known tests, given its size as JSON; otherwise return None."""
        if size_bytes > self._known_size_bytes_max:
            return None
        numbers: list[Any] = [*map(self._part_cache.get, text.split(" AND "))]
        if None in numbers:
            return None
        formula = ATOM * len(numbers)
        if Part in map(type, numbers):  # such as NOT IN, which is two predicates
            parts, formula, numbers = numbers, "", []
            for part in parts:
                if type(part) is int:
                    formula += ATOM
                    numbers.append(part)
                elif part.check or OR in part.formula or len(part.numbers) > 2:
                    return None
                else:
                    formula += part.formula
                    numbers += part.numbers
        if len({*numbers}) < len(numbers) or (self._has_unique and self._may_intersect(numbers)):
            return None
        clause_plan = self._clause_plan(formula) if len(formula) <= FORMULA_SIZE_MAX else None
        return NumberedForm(self._vocabulary, numbers, clause_plan) if clause_plan else None

    def known_texts(self, expressions: Sequence[bytes]) -> list[Form | None]:
        """Do what `known_text` does for many expressions, as `read` takes them."""
        try:
            return [
                self.known_text(_decode_json(data), len(data))
                if data[:1] == b'"' and len(data) <= KNOWN_SIZE_BYTES_MAX
                else None
                for data in expressions
            ]
        except msgspec.MsgspecError, UnicodeDecodeError:
            return [None] * len(expressions)

    def _joined[Source: (bytes, str)](
        self, part_cache: list[Source], compile_new: Callable[[Source], Part]
    ) -> Form | None:
        formula, check, look_up = "", None, self._part_cache.get
        numbers: list[int] = []
        for source in part_cache:
            known = look_up(source)
            if isinstance(known, int):
                formula += ATOM
                numbers.append(known)
                continue
            part = known or compile_new(source)
            formula += part.formula
            numbers += part.numbers
            if part.check:
                if check:
                    return None
                check = part.check
        if len(formula) > FORMULA_SIZE_MAX:
            return None
        if self._has_unique and self._may_intersect(numbers):
            clause_plan = None
        elif len({*numbers}) == len(numbers):
            clause_plan = self._clause_plan(formula)
        else:
            distinct = list(dict.fromkeys(numbers))
            clause_plan = self._clause_plan(formula, tuple(map(distinct.index, numbers)))
            numbers = distinct if clause_plan else numbers
        if clause_plan is None:
            predicates = map(self._vocabulary.predicates.__getitem__, numbers)
            return None if check else normalise_formula(formula, predicates, self._schema, self._limits)
        if check is None:
            return NumberedForm(self._vocabulary, numbers, clause_plan)
        pseudo_predicates, constants = check
        if len(pseudo_predicates) > 1:
            listed = self._vocabulary.predicates
            if listed[pseudo_predicates[1]].attribute in [listed[number].attribute for number in numbers]:
                return None  # another condition names the array, so it has no pseudo-predicate
        return NumberedForm(self._vocabulary, numbers + pseudo_predicates, clause_plan, constants)

    def numbered(self, form: NormalForm, size_bytes: int) -> Form:
        """Return a form from another compiler as a numbered one, if it is an AND of atoms."""
        predicates = form.predicates
        clause_plan = self._clause_plan(ATOM * len(predicates))
        if clause_plan is None or clause_plan.clauses != form.clauses or size_bytes > KNOWN_SIZE_BYTES_MAX:
            return form
        if self._vocabulary.room <= 0:
            self._renew()
        vocabulary, count = self._vocabulary, len(self._vocabulary.predicates)
        numbers = list(map(vocabulary.add, predicates))
        for new in vocabulary.predicates[count:]:
            vocabulary.room -= len(new.constants) // MEMBERS_PER_ENTRY
        return NumberedForm(vocabulary, numbers, clause_plan)

    def _may_intersect(self, numbers: list[int]) -> bool:
        """Return whether an attribute has two ranges, which become one if it is unique."""
        predicates = map(self._vocabulary.predicates.__getitem__, numbers)
        names = [one.attribute for one in predicates if one.kind is RANGE]
        return len(set(names)) < len(names)
