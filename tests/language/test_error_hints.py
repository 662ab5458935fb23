"""Common mistakes get a remedy that names the actual problem."""

from enum import StrEnum

import pytest

from pubsub_cluster.base.errors import ExpressionError, TextSyntaxError
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.syntax.wellformed import checked_constant


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("id,owner,expr", "looks like CSV"),
        ("id;owner;expr", "CSV"),
        ("id\towner\texpr", "looks like TSV"),
        ("a = 1 AND path\tUNDR 'x'", "Did you mean UNDER"),
        ("type = image/png", "string without quotes"),
        ("title LIKE *bike*", "patterns go in quotes"),
        ("price > 100 -- expensive", "line of its own"),
        ("1 < price < 2", "cannot be chained"),
    ],
)
def test_syntax_errors_name_the_likely_mistake(text: str, advice: str) -> None:
    with pytest.raises(TextSyntaxError, match=advice):
        parse_text(text)


def test_a_numeric_id_is_shown_as_a_number() -> None:
    with pytest.raises(ExpressionError, match=r'seen 17;.*quote it: "17"'):
        check_name(17, what="subscription id")


def test_an_enum_constant_suggests_its_value() -> None:
    class Colour(StrEnum):
        RED = "red"

    with pytest.raises(ExpressionError, match=r"type Colour.*`\.value`"):
        checked_constant(Colour.RED)
