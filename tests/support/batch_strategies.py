"""Schemas, limits and generated events for batches."""

import math

from hypothesis import strategies as st

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema

CLOSED = Schema((Attribute("n", DomainKind.INTEGER), Attribute("s", DomainKind.STRING)), closed=True)
TIGHT = Limits(
    attributes_per_event_max=4, values_per_event_max=4, string_size_bytes_max=6, nesting_depth_max=2
)
scalars = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-3, 3),
    st.sampled_from([INT64_MAX, INT64_MIN, INT64_MAX + 1, 2**53 + 1, 2**64]),
    st.sampled_from([0.0, -0.0, 1.0, 2.5, -0.5, 2.0**63, -(2.0**63), 1e300, math.inf, -math.inf, math.nan]),
    st.sampled_from(
        ["", "x", "low", "high", "a/b", "é😀", "\0", "1970-01-01T00:00:01Z", "1234567", "\ud800"]
    ),
)
values = st.recursive(
    scalars,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("xy"), inner, max_size=2),
    max_leaves=4,
)
names = st.sampled_from(["n", "f", "s", "b", "t", "e", "h", "z", "x.y", "x", "", "\ud800"])
events_lists = st.lists(st.dictionaries(names, values, max_size=4), max_size=6)
