"""Compares the ways to compile an expression's text."""

from collections.abc import Callable

import orjson

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import NumberedForm, unnumbered
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader, Form
from pubsub_cluster.language.syntax.text_form import parse_text


def outcome(read: Callable[[], Form]) -> str:
    """Return a form or an error as text, in which 1, 1.0 and True differ."""
    try:
        form = read()
    except PubSubError as error:
        return repr((type(error), str(error), vars(error)))
    return repr(form.normal_form() if isinstance(form, NumberedForm) else form)


def check(reader: ExpressionReader, text: str, schema: Schema, limits: Limits) -> None:
    expected = outcome(lambda: normalise(parse_text(text, schema, limits), schema, limits))
    assert outcome(lambda: reader.normalised(text)) == expected, text
    if "\ud800" not in text:
        for _ in ("new", "cached"):
            assert outcome(lambda: reader.form_of(orjson.dumps(text))) == expected, text


def by_conditions(given: object) -> NormalForm | None:
    """Return the form that the fast path gives a text or the JSON form; None if it declines."""
    form = ExpressionReader().known.read(orjson.dumps(given))
    return form and unnumbered(form)
