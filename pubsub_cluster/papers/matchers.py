"""All matchers, by name."""

from numbers import Integral, Real

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.papers.common.matching.interface import Entry, Matcher
from pubsub_cluster.papers.common.matching.naive import Naive
from pubsub_cluster.papers.htree.algorithms import entries as htree
from pubsub_cluster.papers.lesub.algorithms import entries as lesub
from pubsub_cluster.papers.riabov.algorithms import entries as riabov
from pubsub_cluster.papers.rr4089.algorithms import entries as rr4089
from pubsub_cluster.papers.topss.algorithms import entries as topss

MATCHERS: dict[str, Entry] = {
    "naive": Entry(Naive, "all", "every subscription for every event; the reference"),
    **rr4089.ENTRIES,
    **topss.ENTRIES,
    **riabov.ENTRIES,
    **htree.ENTRIES,
    **lesub.ENTRIES,
}


def make_matcher(name: str, schema: Schema = EMPTY_SCHEMA, **parameters: float) -> Matcher:
    """Return a new matcher, with some of its `Entry.parameters`.

    Raises
    ------
    CallerError
        There is none of this name, or it has no such parameter, or a value is out of range.
    """
    if name not in MATCHERS:
        raise CallerError("there is no such matcher", seen=name, limit=list(MATCHERS))
    known = MATCHERS[name].parameters
    for parameter, value in parameters.items():
        if parameter not in known:
            raise CallerError(f"{name} has no such parameter", seen=parameter, limit=list(known))
        kind = Integral if parameter in ("branch", "cells", "levels") else Real
        if not (isinstance(value, kind) and float(value) >= 0):
            raise CallerError(
                f"`{parameter}` needs a {'whole ' * (kind is Integral)}number of at least 0", seen=value
            )
    matcher = MATCHERS[name].make(schema, **parameters)
    if parameters:  # the algorithms check their parameters when they first use them
        matcher.build([(0, parse_text("TRUE"))])
        matcher.build([])
    return matcher
