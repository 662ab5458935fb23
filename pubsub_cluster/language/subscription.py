"""Validates a subscription's expression, validity window and metadata.

The coordinator and offline catalogue builds share these checks.
"""

from __future__ import annotations

import math
from typing import Any, Literal, TypeAlias

import msgspec
import orjson

from pubsub_cluster.base.budget import Budget
from pubsub_cluster.base.errors import ExpressionError, WindowError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits, check_limit
from pubsub_cluster.base.tenants import MARK, TENANT_ATTRIBUTE, tenant_key, tenant_of
from pubsub_cluster.language.compiler.from_json import JsonCompiler
from pubsub_cluster.language.compiler.from_pattern import PatternCompiler
from pubsub_cluster.language.compiler.from_text import TextCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import Conjunction, ConjunctionCompiler
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import parse_text

DEFAULT_OWNER = "default"
Form: TypeAlias = NormalForm | Conjunction
State: TypeAlias = Literal["active", "paused", "pending", "expired"]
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
        """Compile a stored expression: the text or JSON form, encoded as JSON.

        Raises
        ------
        CallerError
            It is not well formed, or not allowed by schema or limits.
        """
        return ExpressionReader.conjunction(self, expression) or self.normalised(decoded(expression))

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


def window_given(valid_from: Any, valid_until: Any) -> tuple[int | None, int | None]:
    """Validate and return a validity window, or raise `WindowError`."""
    if valid_from is None and valid_until is None:
        return None, None
    for name, value in (("valid_from", valid_from), ("valid_until", valid_until)):
        if value is None:
            continue
        if not isinstance(value, int) or isinstance(value, bool) or not INT64_MIN <= value <= INT64_MAX:
            raise WindowError(f"{name} must be a 64-bit integer of microseconds since the epoch", seen=value)
    if valid_from is not None and valid_until is not None and valid_until <= valid_from:
        raise WindowError(
            "the end of a validity window must be after its start",
            seen=[valid_from, valid_until],
            remedy="Swap them.",
        )
    return valid_from, valid_until


def state_of(enabled: bool, valid_from: int | None, valid_until: int | None, now_us: int) -> State:
    """Return whether a subscription can match at a time and, if not, why."""
    if valid_until is not None and valid_until <= now_us:
        return "expired"
    if not enabled:
        return "paused"
    return "pending" if valid_from is not None and now_us < valid_from else "active"


def enabled_given(value: Any) -> bool:
    """Validate and return the member ``enabled``, or raise `ExpressionError`."""
    if type(value) is not bool:
        raise ExpressionError("`enabled` must be true or false", seen=value, remedy="Omit it for true.")
    return value


def encode_metadata(value: Any, limits: Limits) -> bytes | None:
    """Return a subscription's metadata as bytes of JSON; None for null.

    Raises
    ------
    ExpressionError
        Not an object, a number in it is not finite, or an answer could not carry it: an integer beyond 64
        bits, or nested too deeply.
    LimitError
        Larger than `limits.metadata_size_bytes_max`.
    """
    if value is None:
        return None
    if not isinstance(value, dict):
        raise ExpressionError("metadata must be a JSON object", seen=type(value).__name__)
    try:
        data = orjson.dumps(value)
    except TypeError as error:
        raise ExpressionError(
            "metadata cannot be encoded as JSON",
            seen=str(error),
            limit="64-bit integers and about 250 levels of nesting",
            remedy="Write large numbers as strings.",
        ) from None
    if b"null" in data:
        check_finite(value)
    check_limit(
        "metadata_size_bytes_max",
        len(data),
        limits.metadata_size_bytes_max,
        "UTF-8 bytes in a subscription's metadata",
        "Store large values elsewhere, keyed by the subscription's id.",
    )
    return data


def check_finite(metadata: Any) -> None:
    """Raise `ExpressionError` for NaN or infinity in metadata, which JSON would encode as null."""
    pending = [metadata]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            pending.extend(value.values())
        elif isinstance(value, list | tuple):
            pending.extend(value)
        elif isinstance(value, float) and not math.isfinite(value):
            raise ExpressionError(
                "metadata contains NaN or an infinity",
                seen=repr(value),
                limit="finite numbers",
                remedy="Remove it, or write it as a string.",
            )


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
    if any(TENANT_ATTRIBUTE in (one.attribute, one.other) for one in form.predicates):
        raise ExpressionError("this attribute name is reserved", seen=TENANT_ATTRIBUTE)
    literal = 2 * len(form.predicates)
    equality = Predicate(PredicateKind.RANGE, TENANT_ATTRIBUTE, ValueKind.NUMBER, key, key)
    predicates = (*form.predicates, equality)
    if form.clauses is None:
        return NormalForm(predicates, None, (*form.program, literal, _AND_OF_TWO))
    return NormalForm(predicates, tuple([(*clause, literal) for clause in form.clauses]))
