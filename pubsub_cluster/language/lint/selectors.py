"""Warns where a SQL selector means something else in JMS or in Service Bus."""

import re
from collections.abc import Iterator

from pubsub_cluster.language.dialects.service_bus import SYSTEM_PROPERTIES
from pubsub_cluster.language.dialects.sql_lexer import tokens_of
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.syntax.text_lexer import cited

MAY_DIFFER = re.compile(rb"/|user\.|sys\.", re.IGNORECASE)
_DIVISION = Finding(
    "integer_division",
    "`7 / 2` is 3.5 here, as in ActiveMQ, but 3 in JMS and Service Bus. For 3, use the dialect `servicebus`. "
    "For 3.5, write a decimal such as `2.0`.",
)


def dialect_findings(selector: str) -> Iterator[Finding]:
    """Yield the findings for a valid selector of the dialect ``sql``."""
    tokens = tokens_of(selector)
    for at, token in enumerate(tokens):
        if token.kind == "/" and float not in (type(tokens[at - 1].value), type(tokens[at + 1].value)):
            yield _DIVISION
        elif token.kind == "word":
            scope, _, name = token.value.partition(".")
            meant = name if scope.lower() == "user" else token.value
            if scope.lower() == "sys" and name.lower() in SYSTEM_PROPERTIES:
                meant = f"sys.{SYSTEM_PROPERTIES[name.lower()]}"
            if name and meant != token.value:
                yield Finding(
                    "selector_scope",
                    f"{cited(token.value)} is a nested field here, but {cited(meant)} in Service Bus. "
                    "Use the dialect `servicebus`, or put the name in [brackets].",
                )
