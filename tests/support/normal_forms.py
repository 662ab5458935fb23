"""Normalises expressions under a small schema."""

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.predicate import NormalForm, Predicate
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, Schema
from pubsub_cluster.language.syntax.text_form import parse_text

SCHEMA = Schema(
    (
        Attribute("n", "integer"),
        Attribute("u", "integer", unique=True),
        Attribute("f", "float"),
        Attribute("s", "string"),
        Attribute("ok", "boolean"),
        Attribute("t", "timestamp"),
        Attribute("grade", "enumerated", ("low", "mid", "high"), ordered=True),
        Attribute("colour", "enumerated", ("red", "green")),
        Attribute("kind", "hierarchical", ("x/y/z", "x/w", "q")),
    )
)


def form(text: str, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> NormalForm:
    return normalise(parse_text(text), schema, limits)


def predicate(text: str, schema: Schema = EMPTY_SCHEMA) -> Predicate:
    """The one predicate of a text, which must not be negated."""
    found = form(text, schema)
    assert found.clauses == ((0,),)
    return found.predicates[0]
