"""Finds the parts of a search that its author probably meant otherwise, and shows how it was read."""

import re
from collections.abc import Iterator

from pubsub_cluster.language.dialects.search_box import Search
from pubsub_cluster.language.dialects.search_forms import whole_number
from pubsub_cluster.language.dialects.search_query import Group, Query, Words
from pubsub_cluster.language.dialects.search_tokens import MINUS, QUOTES, Doubt, Doubts, Token, tokens_of
from pubsub_cluster.language.strings.spellings import NUMBER_END
from pubsub_cluster.language.syntax.text_lexer import quoted

READING_LENGTH_MAX = 300
PHRASE = re.compile(rf"(?<!\w)[{QUOTES}][^{QUOTES}]*+[{QUOTES}]")

_WORDS_AROUND_OR = re.compile("ww[|]ww|[|]ww++[|]")  # in the letters of `_letter`
_OPERATOR_AT_QUOTE = re.compile(rf"\b(?:AND|OR|NOT)(?=[{QUOTES}])")
_NUMBER = re.compile(rf"[\d.,-]++{NUMBER_END}?")
_RANGE = re.compile(
    r"(?<!\w)(?:\w++:? ?(?:[<>]=?|[=≤≥]) ?[-$€£]?\d++|\d++\.\.(?!\.)\d*+)|:\.\.\d++"
    r"|[\[{][\d.*-]++ (?i:to) [\d.*-]++[\]}]"
)
_LOWER_CASE = re.compile(r"(?<=[\s)])[Aa]nd(?=[\s(])|(?<![^\s(])[Nn]ot(?=[\s(])")
_OUTSIDE_PHRASES = {
    # After a digit it means inches, and within a Hebrew word an abbreviation.
    re.compile(rf"(?<!\w)[{QUOTES}]\w*+|(?<!\w)\w++(?<!\d)[{QUOTES}](?!\w)"): "has a quote without a partner",
    re.compile(rf"(?<!\S)[{MINUS}](?=\s++[(\0])"): "excludes nothing, because a space follows it",
    re.compile(r"(?:(?<!\d)[,\uff0c]|[,\uff0c](?!\d)|[;、\uff1b])(?=\s*+(?!(?i:or|and|not)\b)[\w\0])"): (
        "does not separate alternatives. For those, write OR"
    ),
    re.compile(
        r"(?<=[\w*\0])\[[A-Za-z][\w /:]*+\]|\[(?i:tiab|mesh|mh|tw|pt)\b[\w :]*+\]"
        r"|\.(?:ti|ab|tw|mp)(?:,\w\w)*+\.(?!\w)"
    ): "is searched for as text, and does not choose a field",
    re.compile(
        r"(?<![^\s)])(?:[Aa]dj\d++|[Ww]?/[SsPp]|\uff2f\uff32|\uff21\uff2e\uff24|\uff2e\uff2f\uff34)(?![^\s(])"
    ): Doubt.OPERATOR.value,
}
_ANYWHERE = {
    re.compile(r"(?<!\w)\w++(?<![A-Z\d])\$\w*+"): "is searched for with its sign, which is no wildcard"
}
_LONE_STAR = re.compile(r"[^\W\d]\*? \* [^\W\d]")


def misreadings(search: Search, query: Query, doubts: Doubts) -> Iterator[tuple[str, str]]:
    """Yield each such part and what becomes of it, except for what `doubts` has already."""
    if query != Group("AND", ()):
        for typed, effect in (*_of_structure(search, query, doubts), *_of_signs(search, doubts)):
            reading = _written(query)
            reading = reading if len(reading) <= READING_LENGTH_MAX else f"{reading[:READING_LENGTH_MAX]}..."
            yield typed, f"{effect}. The search is read as {quoted(reading, '`')}"
    elif search.text.strip():
        yield search.text, "has no word to search for, so it finds everything"


def _of_structure(search: Search, query: Query, doubts: Doubts) -> Iterator[tuple[str, str]]:
    nodes = list(_nodes(query))
    choices = [
        one for node in nodes if isinstance(node, Group) and node.operator == "OR" for one in node.operands
    ]
    if any(isinstance(one, Group) and one.operator == "NOT" for one in choices):
        yield "OR", "makes the exclusion beside it one of the alternatives, so it does not always apply"
    tokens = [one for one in tokens_of(search.text, search.fields or (), {}) if one.kind != "field"]
    if found := _WORDS_AROUND_OR.search("".join(map(_letter, tokens))):
        typed = " ".join(one.text for one in tokens[found.start() : found.end()])
        remedy = "Put longer alternatives in brackets or quotes"
        yield typed, f"offers a choice only between the words next to OR. {remedy}"
    for node in nodes:
        if (
            isinstance(node, Words)
            and node.field
            and _NUMBER.fullmatch(node.pattern)
            and whole_number(node.pattern) is None
        ):
            if Doubt.OPERATOR not in doubts and not _RANGE.search(
                search.text
            ):  # those have their own warning
                yield _written(node), "is found only in text, not in a field that holds a number"
            break


def _of_signs(search: Search, doubts: Doubts) -> Iterator[tuple[str, str]]:
    outside = PHRASE.sub("\0", _OPERATOR_AT_QUOTE.sub(r"\g<0> ", search.text))
    if found := _LOWER_CASE.search(outside):
        yield found[0], "is searched for as a word. An operator needs capitals"
    if Doubt.OPERATOR not in doubts and (found := _RANGE.search(outside)):
        yield found[0], "is searched for as text, and compares no numbers"
    for text, effects in (outside, _OUTSIDE_PHRASES), (search.text, _ANYWHERE):
        yield from ((found[0], effect) for sign, effect in effects.items() if (found := sign.search(text)))
    if any(map(_LONE_STAR.search, PHRASE.findall(search.text))):
        yield "*", "is ignored, and does not stand for a word"


def _letter(token: Token) -> str:
    return "|" if token.kind == "OR" else "w" if token.kind == "term" and not token.is_quoted else " "


def _nodes(query: Query) -> Iterator[Query]:
    yield query
    for operand in query.operands if isinstance(query, Group) else ():
        yield from _nodes(operand)


def _written(query: Query, is_operand: bool = False) -> str:
    if isinstance(query, Words):
        words = query.pattern.removesuffix(NUMBER_END).split()
        needs_quotes = words[1:] or words[0].upper() in ("AND", "OR", "NOT")
        text = f'"{" ".join(words)}"' if needs_quotes else words[0]
        return f"{query.field}:{text}" if query.field else text
    if query.operator == "NOT":
        return f"NOT {_written(query.operands[0], True)}"
    text = f" {query.operator} ".join([_written(one, len(query.operands) > 1) for one in query.operands])
    return f"({text})" if is_operand else text
