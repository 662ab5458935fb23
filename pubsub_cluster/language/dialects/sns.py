"""Translates SNS filter policies.

A policy tests the event's own fields. With its subscription's attributes around it, it also has a scope and a
topic; they apply to the events of `sns_messages`, which keep attributes and body apart.
"""

import json
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects.exports import SUBSCRIPTION_KEYS
from pubsub_cluster.language.dialects.pattern_json import decode_pattern
from pubsub_cluster.language.dialects.patterns import translate_pattern
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE, HAS_OBJECT
from pubsub_cluster.language.dialects.trees import TRUE, all_of, any_of
from pubsub_cluster.language.expression import Atom, Expression, Operator

_ATTRIBUTES, _BODY = _SCOPES = ("MessageAttributes", "MessageBody")


def translate_policy(given: Any, limits: Limits) -> Expression:
    """Return the tree of a policy, or of a subscription's attributes."""
    text, root = decode_pattern(given)
    members = root if isinstance(root, tuple) else ()
    if not any(key == "FilterPolicy" and not isinstance(value, list) for key, value in members):
        return _scoped(text, _ATTRIBUTES, limits)
    policy, scope, topic = map(json.loads(text).get, SUBSCRIPTION_KEYS)
    tree = _scoped(policy, _ATTRIBUTES if scope is None else scope, limits)
    if topic is None:
        return tree
    name = f"{ENVELOPE}.TopicArn"
    return all_of([tree, any_of([Atom(name, Operator.EQ, topic), Atom(name, Operator.NOT_EXISTS)])])


def _scoped(policy: Any, scope: Any, limits: Limits) -> Expression:
    if scope not in _SCOPES:
        raise ExpressionError("unknown FilterPolicyScope", seen=scope, limit=list(_SCOPES))
    if policy == "" or decode_pattern(policy)[1] == ():
        return TRUE
    on_event = translate_pattern(policy, limits)
    if scope != _BODY:
        return on_event
    on_body, flag = translate_pattern(policy, limits, f"{ENVELOPE}.Message."), f"{ENVELOPE}.{HAS_OBJECT}"
    return any_of(
        [
            all_of([Atom(flag, Operator.EQ, True), on_body]),
            all_of([Atom(flag, Operator.NOT_EXISTS), on_event]),
        ]
    )
