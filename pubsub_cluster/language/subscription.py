"""Compiles a subscription's expression to its normal form, for the coordinator and for offline builds.

`ExpressionReader` first tries the fast paths, which reuse the work done for earlier rules. A rule that they
decline is parsed and goes to the general compiler (`compiler.normalise`).

`owned_form` then adds an equality on a reserved attribute for the owner's tenant. This lets the index skip
the subscriptions of other tenants.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import Any

import msgspec

from pubsub_cluster.base.budget import Budget
from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits, for_stored_rules
from pubsub_cluster.base.tenants import MARK, TENANT_ATTRIBUTE, tenant_key, tenant_of
from pubsub_cluster.language.compiler.clause_plan import with_required
from pubsub_cluster.language.compiler.from_conditions import ConditionCompiler
from pubsub_cluster.language.compiler.from_pattern import PatternCompiler
from pubsub_cluster.language.compiler.from_template import TemplateCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import Form as Form
from pubsub_cluster.language.compiler.vocabulary import NumberedForm, unnumbered
from pubsub_cluster.language.names import utf8_size_bytes
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any

PAUSED = NormalForm((), ())
"""What the catalogue holds of a paused subscription: it never matches and costs no time."""
RUN_RULES, RETRY_RULES = 8, 64
"""After `RUN_RULES` rules in a row have fitted a template, templates are tried first.
One rule in `RETRY_RULES` then takes the usual order, in case the kind of rule has changed."""


class ExpressionReader:
    """Compiles text and JSON expressions by the fastest applicable path. Not thread-safe.

    Attributes
    ----------
    known : ConditionCompiler
        For looking up texts of known predicates, which needs no budget.
    """

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self._schema = schema
        self._limits = limits
        self._conditions = self.known = ConditionCompiler(schema, limits)
        self._patterns = PatternCompiler(schema, limits)
        self._templates = TemplateCompiler(schema, limits)
        self._templated_count = 0  # of the latest rules; they come in runs of one kind

    def form_of(self, expression: bytes) -> Form:
        """Compile an expression: the text or JSON form, encoded as JSON.

        Raises
        ------
        CallerError
            It is not well formed, or not allowed by schema or limits.
        """
        in_run = self._templated_count >= RUN_RULES and self._templated_count % RETRY_RULES
        if in_run and (templated := self._templated(decoded(expression))):
            return templated
        may_be_pattern = expression.find(b'"eventbridge"') >= 0 or expression.find(b'"sns"') >= 0
        if may_be_pattern and (pattern := self._patterns.read(expression)):
            return self._conditions.numbered(pattern, len(expression))
        if form := self._conditions.read(expression):
            self._templated_count = 0
            return form
        given = decoded(expression)
        return (None if in_run else self._templated(given)) or self._general(given)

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
        # Only a text surely means the same after encoding: in an object, NaN would become null.
        is_encodable = type(given) is str and utf8_size_bytes(given) >= 0
        if is_encodable and (form := self._conditions.read(msgspec.json.encode(given))):
            return unnumbered(form)
        return self._templated(given) or self._general(given)

    def _templated(self, given: Any) -> NormalForm | None:
        form = self._templates.normal_form(given) if isinstance(given, str | dict) else None
        self._templated_count = self._templated_count + 1 if form else 0
        return form

    def _general(self, given: Any) -> NormalForm:
        return normalise(expression_from_any(given, self._limits, self._schema), self._schema, self._limits)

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
    tenant = tenant_of(owner)
    if not isinstance(form, NumberedForm):
        return restricted(form, tenant)
    if not (key := tenant_key(tenant)):
        return form
    vocabulary = form.vocabulary
    equality = _tenant_equality(key, map(vocabulary.predicates.__getitem__, form.numbers))
    numbers = [*form.numbers, vocabulary.add(equality)]
    return NumberedForm(vocabulary, numbers, form.clause_plan.with_one_more, form.pseudo_predicate)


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
    return with_required(form, _tenant_equality(key, form.predicates))


def _tenant_equality(key: int, beside: Iterable[Predicate]) -> Predicate:
    for one in beside:
        if TENANT_ATTRIBUTE in (one.attribute, one.other) or TENANT_ATTRIBUTE in one.also_in:
            raise ExpressionError("this attribute name is reserved", seen=TENANT_ATTRIBUTE)
    return Predicate(PredicateKind.RANGE, TENANT_ATTRIBUTE, ValueKind.NUMBER, key, key)
