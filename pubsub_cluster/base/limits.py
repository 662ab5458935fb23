"""Limits on expressions, events and batches. Exceeding one is reported as an error."""

from dataclasses import dataclass, replace

from pubsub_cluster.base.errors import LimitError

INT64_MIN = -(2**63)
INT64_MAX = 2**63 - 1

WORD_PATTERN_LENGTH_MAX, NEAR_TERMS_MAX, NEAR_WORDS_MAX = 2_000, 32, 1_000
"""For ``matches words``: characters of a pattern with ``*`` or ``~``, its terms, and their distance."""

LIKE_SEGMENT_MAX = 256
"""Characters between two stars of a ``like`` pattern, where a ``?`` stands among them."""
LIKE_SEGMENTS_MAX = 4_096
"""Total characters in all such segments of a pattern, each of which is compiled."""
PATTERN_MEMORY_BYTES_MAX = 2 << 20
"""RE2 holds a compiled pattern and its cache of states within this."""
PATTERN_STEPS_MAX = 4_096
"""Instructions in a compiled regular expression, counting a class's further ranges as half each.

When RE2's state cache misses, each costs about 15 ns per input character.
"""

_LIFTED = 1 << 40
_EXPRESSION_STRINGS, _EXPRESSION_BYTES_PER_NODE = 8, 400


@dataclass(frozen=True, slots=True)
class Limits:
    """Configurable limits, fixed when a cluster starts.

    Attributes
    ----------
    nodes_per_subscription_max : int
        Connectives and predicates of one expression (list members count, the size of its DNF never does).
        Each position of an area counts, and a search as typed. No stored expression is refused for its size.
    nesting_depth_max : int
        Levels of connectives in an expression, and of objects and arrays inside an event's own object.
    clauses_max : int
        Up to this many clauses a subscription is stored as clauses, beyond it as a Boolean program.
    attributes_per_event_max : int
        Columns of one batch.
    string_size_bytes_max : int
        UTF-8 bytes of one string, in an event or as a constant.
    name_size_bytes_max : int
        UTF-8 bytes of an attribute name, an owner or a subscription id.
    metadata_size_bytes_max : int
        UTF-8 bytes of a subscription's metadata, as JSON.
    events_per_batch_max : int
        Events of one batch.
    batch_size_bytes_max : int
        Bytes of all buffers of one batch; a chunk of the batch slab holds exactly this much.
    subscriptions_per_request_max : int
        Changes of the catalogue in one request.
    matches_per_batch_max : int
        (event, subscription) pairs that one batch may list; beyond it the batch is refused.
    subscriptions_max : int
        Live subscriptions; the catalogue has room for twice as many rows. A cluster lowers the default, with
        a warning, if its address space is too small.
    values_per_event_max : int
        Values of one event after flattening.
    """

    nodes_per_subscription_max: int = 20_000
    nesting_depth_max: int = 128
    clauses_max: int = 64
    attributes_per_event_max: int = 4_096
    string_size_bytes_max: int = 1 << 20
    name_size_bytes_max: int = 1_024
    metadata_size_bytes_max: int = 4_096
    events_per_batch_max: int = 65_536
    batch_size_bytes_max: int = 4 << 20
    subscriptions_per_request_max: int = 10_000
    matches_per_batch_max: int = 16_000_000
    subscriptions_max: int = 1 << 24
    values_per_event_max: int = 1 << 20


DEFAULT_LIMITS = Limits()


def for_stored_rules(limits: Limits) -> Limits:
    """Lift the limits on an expression's size. It was accepted once, and may be counted differently now."""
    return replace(
        limits,
        nodes_per_subscription_max=_LIFTED,
        nesting_depth_max=_LIFTED,
        string_size_bytes_max=_LIFTED,
        name_size_bytes_max=_LIFTED,
    )


def check_limit(limit_name: str, seen: int, limit: int, what: str, remedy: str) -> None:
    """Raise `LimitError` if `seen` exceeds `limit`. `what` is a plural noun phrase for the message."""
    if seen > limit:
        raise LimitError(f"too many {what}", seen=seen, limit=limit, remedy=remedy, limit_name=limit_name)


def check_expression_size(size_bytes: int, limits: Limits) -> None:
    """Raise `LimitError` for a new expression that is too large to be parsed: 8 MiB by default.

    The bound follows the settings that admit larger rules, and is never below what a cluster takes.
    """
    if size_bytes <= limits.batch_size_bytes_max:
        return
    size_bytes_max = max(
        limits.batch_size_bytes_max,
        _EXPRESSION_STRINGS * limits.string_size_bytes_max,
        _EXPRESSION_BYTES_PER_NODE * limits.nodes_per_subscription_max,
    )
    remedy = "Split it into several subscriptions, or raise nodes_per_subscription_max."
    check_limit("expression_size_bytes_max", size_bytes, size_bytes_max, "bytes in one expression", remedy)


def check_depth(depth: int, limits: Limits) -> None:
    """Raise `LimitError` for more than `limits.nesting_depth_max` levels of connectives."""
    if depth <= limits.nesting_depth_max:
        return
    check_limit(
        "nesting_depth_max",
        depth,
        limits.nesting_depth_max,
        "levels of nested connectives",
        "Flatten the expression: `and` and `or` take any number of operands.",
    )


WORKER_START_S_MAX = 300.0
"""How long a starting worker may show no progress, and how long a request may wait for its kernels."""
