"""Compiles a subscription's expression, for the coordinator and for offline catalogue builds."""

from __future__ import annotations

from functools import cached_property
from typing import Any, TypeAlias

import msgspec

from pubsub_cluster.base.budget import Budget
from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits, for_stored_rules
from pubsub_cluster.base.tenants import MARK, TENANT_ATTRIBUTE, tenant_key, tenant_of
from pubsub_cluster.language.compiler.from_json import JsonCompiler
from pubsub_cluster.language.compiler.from_pattern import PatternCompiler
from pubsub_cluster.language.compiler.from_text import TextCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import Conjunction, ConjunctionCompiler
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import parse_text

Form: TypeAlias = NormalForm | Conjunction
PAUSED = NormalForm((), ())
"""What the catalogue holds of a paused subscription: it never matches and costs no time."""
_AND_OF_TWO = -4  # in `NormalForm.program`


class ExpressionReader:
    """Compiles text and JSON expressions by the fastest applicable path. Not thread-safe.

    Attributes
    ----------
    known : ConjunctionCompiler
        For looking up texts of known predicates, which needs no budget.
    """

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self._schema = schema
        self._limits = limits
        self._compiler = JsonCompiler(schema, limits)
        self._text = TextCompiler(schema, limits)
        self._conjunctions = self.known = ConjunctionCompiler(schema, limits, self._text)
        self._templates = self._compiler.templates
        self._patterns = PatternCompiler(schema, limits)

    def conjunction(self, expression: bytes) -> Form | None:
        """Compile a simple conjunction, or a further rule with a check; return None to use `normalised`."""
        if self._templates.is_likely and (form := self._templates.normal_form(decoded(expression))):
            return form
        return self._conjunctions.read(expression) or self._patterns.read(expression)

    def form_of(self, expression: bytes) -> Form:
        """Compile an expression: the text or JSON form, encoded as JSON.

        Raises
        ------
        CallerError
            It is not well formed, or not allowed by schema or limits.
        """
        return ExpressionReader.conjunction(self, expression) or self.normalised(decoded(expression))

    def stored_form_of(self, expression: bytes) -> Form:
        """Do what `form_of` does for an expression that was accepted once: it is never too large."""
        try:
            return self.form_of(expression)  # first, because the limits also decide between equal forms
        except CallerError:
            return self.supported(self._unlimited.normalised(decoded(expression)))

    @cached_property
    def _unlimited(self) -> ExpressionReader:
        return ExpressionReader(self._schema, for_stored_rules(self._limits))

    def normalised(self, given: Any) -> NormalForm:
        """Return the normal form of an expression as it was given: text or JSON."""
        if isinstance(given, str):
            return (
                self._text.normal_form(given)
                or self._templates.normal_form(given)
                or normalise(parse_text(given, self._schema, self._limits), self._schema, self._limits)
            )
        return self._compiler.normal_form(given)

    def supported(self, form: NormalForm) -> NormalForm:
        """Return a form that was compiled elsewhere; a subclass may refuse it."""
        return form


def compile_within_budget(expression: bytes, schema: Schema, limits: Limits) -> NormalForm:
    """Compile a new subscription's JSON-encoded expression, or raise `CallerError`."""
    reader = ExpressionReader(schema, limits)  # a new reader, because cached predicates would not be counted
    return Budget(limits).run(reader.normalised, decoded(expression))


def owned_form(form: Form, owner: str) -> Form:
    """Return a form with the implicit equality of its qualified owner's tenant."""
    if not owner.startswith(MARK):
        return form
    return restricted(form.normal_form() if isinstance(form, Conjunction) else form, tenant_of(owner))


def decoded(expression: bytes) -> Any:
    """Decode a JSON-encoded expression, or raise `ExpressionError`."""
    try:
        return msgspec.json.decode(expression)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ExpressionError("the expression is not JSON", seen=str(error)) from None


def restricted(form: NormalForm, tenant: str) -> NormalForm:
    """Return a normal form with the tenant's equality; the default tenant has none.

    Raises
    ------
    ExpressionError
        The form uses the reserved attribute.
    """
    key = tenant_key(tenant)
    if not key or form.clauses == ():
        return form
    if any(TENANT_ATTRIBUTE in (one.attribute, one.other, *one.also_in) for one in form.predicates):
        raise ExpressionError("this attribute name is reserved", seen=TENANT_ATTRIBUTE)
    literal = 2 * len(form.predicates)
    equality = Predicate(PredicateKind.RANGE, TENANT_ATTRIBUTE, ValueKind.NUMBER, key, key)
    predicates = (*form.predicates, equality)
    if form.clauses is None:
        return NormalForm(predicates, None, (*form.program, literal, _AND_OF_TWO))
    return NormalForm(predicates, tuple([(*clause, literal) for clause in form.clauses]))
