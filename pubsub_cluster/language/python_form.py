"""The released import path of `language.syntax.python_form`."""

from pubsub_cluster.language.syntax.python_form import (
    AnyAttribute,
    Condition,
    NamedAttribute,
    attr,
    to_expression,
)

__all__ = ["AnyAttribute", "Condition", "NamedAttribute", "attr", "to_expression"]
