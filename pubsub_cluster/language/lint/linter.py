"""Checks a compiled subscription for mistakes, with the tests in `rules`.

A rule that cannot mean what was typed is refused, and a doubtful rule gets warnings. A rule that is already
stored stays valid. The linter runs in the coordinator's loop, so it must be quick: it checks each distinct
predicate once, and checks huge expressions only in part.
"""

import re
import time
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import compress, count, filterfalse, islice
from typing import Any, TypeAlias, cast

import msgspec
import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import CallerError, WindowError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.areas import is_area
from pubsub_cluster.language.checks.storage import (
    CONSTANTS,
    SHAPE,
    check_of,
    constants_of,
    expression_of_shape,
)
from pubsub_cluster.language.compiler.canonical import Compound, canonical_literal
from pubsub_cluster.language.compiler.form_columns import FORMS_MIN, FormColumns, taken
from pubsub_cluster.language.compiler.normalise import never, normalise
from pubsub_cluster.language.compiler.vocabulary import NumberedForm, Vocabulary, unnumbered
from pubsub_cluster.language.dialects import SQL_DIALECTS, filters_in
from pubsub_cluster.language.expression import (
    TEXT_OPERATORS,
    WORD_OPERATORS,
    And,
    Atom,
    full_name,
    predicates_of,
    with_constants,
    with_full_names,
)
from pubsub_cluster.language.lint import rules, unindexed
from pubsub_cluster.language.lint.areas import area_findings
from pubsub_cluster.language.lint.findings import ADVICE, COST_CODE, Finding
from pubsub_cluster.language.lint.searches import search_findings
from pubsub_cluster.language.lint.selectors import MAY_DIFFER, dialect_findings
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.subscription import Form, decoded
from pubsub_cluster.language.syntax import written
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.mistakes import Mistake, is_mistake

FINDINGS_MAX = 5
"""For one expression; bounds the size of replies."""
# The linter runs in the coordinator's event loop, so it checks huge, generated expressions only in part.
PREDICATES_MAX, NAMES_CHECKED_MAX, TEXT_BYTES_MAX = 512, 64, 32_768
AREAS_MAX = 128
SPANS_MAX = 4_096  # cached; a span is larger than its predicate
CLEAN_MAX, CLEAN_FORMS_MAX = 16_384, 1_024
CLEAN_SIZE_BYTES_MAX = 1_024
SHAPES_MAX = 256

type _Subject = str | bytes | int | None
"""What predicates must share to contradict each other: a range's attribute, or a phrase.

Any other predicate has its own number. None stands for one that is suspect, or not checked yet.
"""
_KEYS = (1 << 30) - 1  # a collision only makes a rule doubtful
_Found: TypeAlias = Iterator[Finding | Mistake | None]
_RANGE, _NUMBERS = PredicateKind.RANGE, (ValueKind.NUMERIC, ValueKind.NUMBER)
# Each begins with a plain character, which makes the search several times as fast as one for either.
_has_padding, _has_group = re.compile(rb"0(?<![\d.]0)\d\d").search, re.compile(rb",(?<=\d,)\d{3}").search


def _system_clock_us() -> int:
    return time.time_ns() // 1_000


class Linter:
    """Checks subscriptions under one schema. A bulk load pays once per distinct predicate. Not thread-safe.

    Parameters
    ----------
    schema : Schema
    real_clock : bool
        Whether validity follows the system's clock; windows are not checked otherwise.
    """

    def __init__(self, schema: Schema = EMPTY_SCHEMA, real_clock: bool = True) -> None:
        self.schema = schema
        self.real_clock = real_clock
        self.clock_us: Callable[[], int] = _system_clock_us  # a cluster's may be ahead of this
        self._vocabulary: Vocabulary | None = None
        # By predicate number in the vocabulary:
        self._subjects: list[_Subject] = []
        self._keys = array("i")  # twice a hash of the subject, plus 1 if it is weak; 0 for None
        self._span: Callable[[int], rules.Span | None]
        self._suspects: set[int] = set()  # those with a finding about a constant
        self._weak: set[int] = set()  # those that may give the index nothing
        self._clean_names: set[str | None] = set()  # attributes whose ranges of numbers have no finding
        self._clean: set[Predicate] = set()
        self._clean_forms: dict[bytes, NormalForm] = {}  # by expression; identical rules share one object
        self._element_atoms = lru_cache(SHAPES_MAX)(_element_atoms)

    def check(
        self,
        form: Form,
        expression: bytes,
        valid_from: int | None = None,
        valid_until: int | None = None,
        is_stored: bool = False,
    ) -> Sequence[Finding]:
        """Return the warnings for a subscription; `expression` is its text or JSON form, encoded as JSON.

        Raises
        ------
        ExpressionError, WindowError
            It cannot mean what was typed. A subscription that `is_stored` stays valid.
        """
        try:
            found = self._of_expression(form, expression)
        except CallerError as error:
            if not is_stored or not is_mistake(error):
                raise
            found = [rules.NEVER] * never(unnumbered(form))
        if (valid_from is not None or valid_until is not None) and self.real_clock:
            if not is_stored:
                self.check_window(valid_from, valid_until)
            if valid_until is not None and valid_until <= self.clock_us():
                return [*found, rules.EXPIRED]
        return found

    def check_window(self, valid_from: int | None, valid_until: int | None) -> None:
        """Raise `WindowError` for a new bound in the wrong unit."""
        if self.real_clock and (mistake := rules.window_mistake(valid_from, valid_until)):
            raise mistake.error(WindowError)

    def _of_expression(self, form: Form, expression: bytes) -> Sequence[Finding]:
        found: Sequence[Finding] = ()
        if isinstance(form, NumberedForm):
            found = self._of_numbered(form, expression)
            if form.clause_plan.has_syntax:
                found = _with_searches(found, expression)
        elif self._clean_forms.get(expression) is not form:
            found = _with_cost(_first(self._of_normal_form(form, expression), expression), form, expression)
            found = _with_searches(found, expression)
            if not found:
                self.note_clean(form, expression)
        return found

    def note_clean(self, form: NormalForm, expression: bytes) -> None:
        """Remember for a while that a form has no finding."""
        if _is_small(expression):
            if len(self._clean_forms) >= CLEAN_FORMS_MAX:
                self._clean_forms.clear()
            self._clean_forms[expression] = form

    def doubtful(self, forms: Sequence[Form]) -> list[int]:
        """Return the positions of the forms that need `check`; the others need it only for a window."""
        vocabularies = [form.vocabulary if type(form) is NumberedForm else None for form in forms]
        vocabulary = next(filter(None, vocabularies), None)
        if vocabulary is None or vocabularies.count(vocabulary) < FORMS_MIN:
            return list(range(len(forms)))
        are_known = [one is vocabulary for one in vocabularies]
        known = FormColumns(cast("list[NumberedForm]", list(compress(forms, are_known))))
        is_doubtful = ~np.array(are_known)
        is_doubtful[np.flatnonzero(are_known)] = self._doubtful_among(vocabulary, known)
        return np.flatnonzero(is_doubtful).tolist()

    def _doubtful_among(self, vocabulary: Vocabulary, forms: FormColumns) -> npt.NDArray[np.bool_]:
        self._follow(vocabulary)
        numbers, always_at = forms.numbers, forms.field("always_at")
        self._check_new(vocabulary, numbers[taken(self._keys, numbers) == 0].tolist())
        keys, form = taken(self._keys, numbers), np.arange(len(always_at)).repeat(forms.sizes)
        is_doubtful: npt.NDArray[np.bool_] = (always_at < 0) | (
            keys[forms.starts + always_at.clip(0)] & 1 == 1
        )
        is_doubtful |= forms.field("has_syntax") == 1
        is_doubtful[form[keys == 0]] = True
        subjects = np.sort(form << 32 | keys >> 1)
        is_doubtful[subjects[1:][subjects[1:] == subjects[:-1]] >> 32] = True
        return is_doubtful

    def _follow(self, vocabulary: Vocabulary) -> None:
        if vocabulary is not self._vocabulary:
            self._vocabulary, self._subjects, self._suspects = vocabulary, [], set()
            self._keys, self._weak, self._clean_names = array("i"), set(), set()
            predicates, schema = vocabulary.predicates, self.schema
            self._span = lru_cache(SPANS_MAX)(lambda number: rules.span_of(predicates[number], schema))
        if missing := len(vocabulary.predicates) - len(self._subjects):
            self._keys.frombytes(bytes(self._keys.itemsize * missing))
            self._subjects += [None] * missing

    def _check_new(self, vocabulary: Vocabulary, numbers: list[int]) -> None:
        """Check the predicates that are new here."""
        subjects = self._subjects
        for number in numbers:
            if subjects[number] is not None or number in self._suspects:
                continue
            predicate = vocabulary.predicates[number]
            subject: _Subject = predicate.attribute
            is_bounded = predicate.kind is _RANGE and (predicate.lo is not None or predicate.hi is not None)
            is_numeric = is_bounded and predicate.value_kind in _NUMBERS
            if not is_numeric or subject not in self._clean_names:
                if not unindexed.is_key(predicate):
                    self._weak.add(number)
                if rules.constant_findings(predicate, self.schema):
                    self._suspects.add(number)
                    continue
                if rules.has_doubtful_name(predicate):
                    continue
                if predicate.text_operator in WORD_OPERATORS:
                    subject = cast(bytes, predicate.constants[0][1])
                elif not is_bounded or predicate.text_operator:
                    subject = number
                if is_numeric and self.schema.get(predicate.attribute or "") is None:
                    self._clean_names.add(predicate.attribute)
            self._keys[number] = (hash(subject) % _KEYS + 1) << 1 | (number in self._weak)
            subjects[number] = subject

    def _of_numbered(self, form: NumberedForm, expression: bytes) -> Sequence[Finding]:
        """Return what the normal form would get, which is made only if the numbers leave a doubt."""
        self._follow(form.vocabulary)
        numbers, clause_plan = form.numbers, form.clause_plan
        subjects = set(map(self._subjects.__getitem__, numbers))
        if None in subjects:
            self._check_new(form.vocabulary, numbers)
            subjects = set(map(self._subjects.__getitem__, numbers))
        has_repeats = len(subjects) < len(numbers)
        found: Sequence[Finding] = ()
        if None in subjects and self._is_simple_conjunction(form):
            found = _first(self._of_conjunction(form, expression), expression)
        elif None in subjects or (has_repeats and clause_plan.has_negation and bytes in map(type, subjects)):
            found = _first(self._of_normal_form(form.normal_form(), expression), expression)
        elif has_repeats and form.pseudo_predicate is None:
            found = self._contradictions(form)
        if clause_plan.always_at >= 0 and numbers[clause_plan.always_at] not in self._weak:
            return found
        for required in clause_plan.required or [[]]:
            if self._weak.issuperset(map(numbers.__getitem__, required)):
                return _with_cost(found, form.normal_form(), expression)
        return found

    def _is_simple_conjunction(self, form: NumberedForm) -> bool:
        """Return whether the rule is just its predicates, so that its normal form need not be made."""
        if not form.clause_plan.is_plain:
            return False
        names = {form.vocabulary.predicates[number].attribute for number in form.numbers}
        return not self.schema.has_unique or len(names) == len(form.numbers)

    def _contradictions(self, form: NumberedForm) -> Sequence[Finding]:
        finding = None
        for required in form.clause_plan.required:
            finding = rules.contradiction(map(self._span, map(form.numbers.__getitem__, required)))
            if finding is None:  # one satisfiable clause is enough
                break
        return [finding] if finding else ()

    def _is_suspect(self, predicate: Predicate) -> bool:
        return rules.has_doubtful_name(predicate) or bool(rules.constant_findings(predicate, self.schema))

    def _has_suspect(self, predicates: Sequence[Predicate], expression: bytes) -> bool:
        for predicate in filterfalse(self._clean.__contains__, predicates):
            if predicate.text_operator == CONSTANTS:
                continue  # each rule has its own, which is suspect only if its shape is
            if self._is_suspect(predicate):
                return True
            if len(self._clean) < CLEAN_MAX and _is_small(expression):
                self._clean.add(predicate)
        return False

    def _of_conjunction(self, form: NumberedForm, expression: bytes) -> _Found:
        for number in form.numbers:
            if self._subjects[number] is None:
                yield from self._of_predicates([form.vocabulary.predicates[number]], expression)
        yield rules.contradiction(map(self._span, form.numbers))

    def _of_normal_form(self, form: NormalForm, expression: bytes) -> _Found:
        predicates = form.predicates[:PREDICATES_MAX]
        if never(form):
            yield rules.NEVER
        if _is_text(expression):
            lowered = expression.lower()
            if b"date" in lowered or b"timestamp" in lowered:
                yield written.time_mistake(decoded(expression))
            if b"[" in expression or b"between" in lowered:
                yield from rules.interval_findings(decoded(expression))
            if _has_padding(expression) or _has_group(expression):
                yield written.number_mistake(decoded(expression))
            if any(one.value_kind is ValueKind.BOOLEAN for one in predicates):
                yield from rules.stray_word_findings(decoded(expression), self.schema)
        may_differ = (
            b'"sql"' in expression and len(expression) <= TEXT_BYTES_MAX and MAY_DIFFER.search(expression)
        )
        for given in filters_in(decoded(expression)) if may_differ else ():
            if given["dialect"] == "sql":
                yield from dict.fromkeys(dialect_findings(given["filter"]))
        if self._has_suspect(predicates, expression):
            yield from self._of_predicates(list(filter(self._is_suspect, predicates)), expression)
        shape = _shape_of(form.predicates)
        if has_area := b'["inside",[' in shape:
            yield from _of_areas(form)
        if len(predicates) < len(form.predicates):
            return
        if b"quantified" in shape:
            if len(expression) <= TEXT_BYTES_MAX:
                yield from self._of_check(form, expression)
            return  # conditions on different elements do not contradict each other
        if has_area or b"within" in shape:
            return  # nor do the latitude and longitude of one position
        finding = None
        for clause in form.clauses or ():  # one satisfiable clause is enough
            required = [predicates[code >> 1] for code in clause if not code & 1]
            if len({one.attribute for one in required}) == len(required):
                return
            if (finding := rules.contradiction(rules.span_of(one, self.schema) for one in required)) is None:
                return
        yield finding

    def _of_check(self, form: NormalForm, expression: bytes) -> _Found:
        pseudo_predicates = {one.text_operator: one for one in form.predicates}
        atoms, may_repeat_scope = self._element_atoms(pseudo_predicates[SHAPE])
        constants = constants_of(pseudo_predicates[CONSTANTS])
        atoms = [atom for atom in atoms if not self._is_harmless(atom, constants)]
        if atoms and (suspects := list(filter(self._is_suspect, _element_predicates(atoms, constants)))):
            yield from self._of_predicates(suspects, expression)
        if may_repeat_scope and _is_text(expression):
            yield from rules.scope_mistakes(check_of(form) or And(()), decoded(expression))
        elif may_repeat_scope:
            yield from self._of_json_names(expression)

    def _of_json_names(self, expression: bytes) -> _Found:
        for node, scope in written.native_predicates(decoded(expression)):
            mistake = written.json_name_mistake(node, scope)
            if mistake and self.schema.get(full_name((node["attr"],), scope)) is None:
                yield mistake

    def _is_harmless(self, atom: Atom, constants: list[Any]) -> bool:
        """Return whether an atom inside ANY or ALL is a usual one that need not be compiled again."""
        return type(atom.value) is int and rules.is_harmless(atom, constants[atom.value], self.schema)

    def _of_predicates(self, suspects: list[Predicate], expression: bytes) -> _Found:
        suspects = [each for one in suspects for each in one.by_attribute()]
        yield from (each for one in suspects for each in rules.constant_findings(one, self.schema))
        if expression[:1] == b"{" and b'"$.' in expression:
            yield from self._of_json_names(expression)
        if _is_text(expression) and (doubtful := list(filter(rules.has_doubtful_name, suspects))):
            text = decoded(expression)
            yield from (rules.name_finding(one, text, self.schema) for one in doubtful[:NAMES_CHECKED_MAX])
        elif (b'"sql"' in expression or b'"servicebus"' in expression) and len(expression) <= TEXT_BYTES_MAX:
            for given in filters_in(decoded(expression)):
                if given["dialect"] in SQL_DIALECTS:
                    yield from (rules.selector_finding(one, given["filter"], self.schema) for one in suspects)


def lint(given: Any, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> Sequence[Finding]:
    """Return the warnings for a new text or JSON expression; raises `CallerError` if it is refused."""
    form = normalise(expression_from_any(given, limits), schema, limits)
    return [one for one in Linter(schema).check(form, msgspec.json.encode(given)) if one.code != COST_CODE]


def _with_cost(found: Sequence[Finding], form: NormalForm, expression: bytes) -> Sequence[Finding]:
    """Add the warning for a subscription that is tested on every event."""
    if (
        len(found) >= FINDINGS_MAX
        or len(form.predicates) > PREDICATES_MAX
        or len(expression) > TEXT_BYTES_MAX
    ):
        return found
    cause = unindexed.unindexed_by(form)
    return found if cause is None else [*found, cause.finding()]


def _with_searches(found: Sequence[Finding], expression: bytes) -> Sequence[Finding]:
    """Add the warnings about what was typed into a search."""
    if b'"search"' in expression and len(expression) <= TEXT_BYTES_MAX:
        return [*found, *search_findings(expression)][:FINDINGS_MAX]
    return found


def _of_areas(form: NormalForm) -> Iterator[Finding]:
    pseudo_predicate = next(one for one in form.predicates if one.text_operator == CONSTANTS)
    for area in islice(filter(is_area, constants_of(pseudo_predicate)), AREAS_MAX):
        yield from area_findings(area)


def _element_atoms(shape: Predicate) -> tuple[list[Atom], bool]:
    """Return the atoms inside ANY and ALL, with positions for constants, and whether a scope is repeated."""
    check = expression_of_shape(shape, count().__next__)
    atoms = [
        with_full_names(node, scope)
        for node, scope in islice(predicates_of(check), PREDICATES_MAX)
        # A check stores case-insensitive equalities as patterns, which are not the author's.
        if scope is not None and isinstance(node, Atom) and not node.ignore_case
    ]
    return atoms, any(rules.scope_mistakes(check, ""))


def _element_predicates(atoms: list[Atom], constants: list[Any]) -> Iterator[Predicate]:
    """Yield the predicates inside ANY and ALL; a normal form lists only those that can be indexed."""

    def constant(at: Any) -> Any:
        return None if at is None else tuple(map(constant, at)) if type(at) is tuple else constants[at]

    for one in atoms:
        atom = with_constants(one, constant(one.value), constant(one.lo), constant(one.hi))
        if atom.operator in TEXT_OPERATORS:  # `canonical_literal` would compile the pattern again
            pattern = ((ValueKind.TEXT, str(atom.value).encode()),)
            yield Predicate(
                PredicateKind.TEXT,
                atom.attribute,
                constants=pattern,
                text_operator=atom.operator,
                ignore_accents=atom.ignore_accents,
            )
        else:
            with suppress(Compound):  # an exclusion that only the schema makes one predicate
                if literal := canonical_literal(atom, EMPTY_SCHEMA):
                    yield literal.predicate


def _shape_of(predicates: Sequence[Predicate]) -> bytes:
    """Return the stored shape of a form's check; empty if it has none."""
    for predicate in predicates:
        if predicate.text_operator == SHAPE:
            return cast(bytes, predicate.constants[0][1])
    return b""


def _is_small(expression: bytes) -> bool:
    return len(expression) <= CLEAN_SIZE_BYTES_MAX and b"$" not in expression  # a tag may stand for much more


def _is_text(expression: bytes) -> bool:
    return expression[:1] == b'"' and len(expression) <= TEXT_BYTES_MAX


def _first(findings: _Found, expression: bytes) -> list[Finding]:
    """Raise for a mistake, or return the warnings; advice never displaces one that fails a strict check."""
    found: list[Finding] = []
    advice: list[Finding] = []
    constants = None
    for finding in filter(None, findings):
        if isinstance(finding, Finding):
            (advice if finding.code in ADVICE else found).append(finding)
        elif finding.constant is None:
            raise finding.error()
        elif len(expression) <= TEXT_BYTES_MAX:
            constants = written.plain_constants(decoded(expression)) if constants is None else constants
            if finding.constant in constants:
                raise finding.error()
    found += advice
    return found and list(dict.fromkeys(found))[:FINDINGS_MAX]
