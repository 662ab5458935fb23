"""Fast path for conjunctions: maps the source bytes of each predicate to a number, without a tree.

Most subscriptions are conjunctions of a few simple predicates, of which only a few thousand are distinct. A
vocabulary caches each predicate under its exact source text, its *spelling*::

    {"and":[{"attr":"a0","op":"=","value":30},{"attr":"a1","op":"<","value":14}]}
             ------------------------------    ------------------------------      two spellings

The input is split at ``},{`` and each piece is looked up. A wrong split is harmless, because a piece is
cached only after it has parsed as a whole predicate. Other connectives, duplicates, tagged constants,
unsatisfiable predicates and errors are left to `from_json`.

The text form is split at `` AND `` in the same way. If several pieces are unknown, or one is no predicate,
`from_text` splits the text properly.

Without this module, loading W0, SERVICE or NESTED rules takes 2.2 to 6 times the CPU time.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.canonical import Literal, canonical_literal
from pubsub_cluster.language.compiler.from_text import TextCompiler
from pubsub_cluster.language.expression import Atom
from pubsub_cluster.language.predicate import NormalForm, Predicate
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json

SPELLINGS_MAX = 65_536
SPELLING_SIZE_BYTES_MAX = 256
KNOWN_SIZE_BYTES_MAX = 1_024  # bounds the time of look-ups, which no budget counts
UNCUT_PIECES_MAX = 32
UNNUMBERED: Final = -1
# Compact JSON, and the spacing of `json.dumps`.
_STYLES: Final = ((b'{"and":[{', b"},{"), (b'{"and": [{', b"}, {"))
_END: Final = b"}]}"
_COMPUTED: Final = re.compile(rb'"(?:where|left|meters|dialect)":|"op": ?"is ')  # not worth parsing here
_decode_json: Final = msgspec.json.Decoder().decode


class Vocabulary:
    """Predicates by number, in order of their first use.

    Attributes
    ----------
    predicates : list of Predicate
        Distinct.
    """

    __slots__ = ("_literals", "_numberer", "by_spelling", "number", "predicates")

    def __init__(self) -> None:
        self.predicates: list[Predicate] = []
        self.number: dict[Predicate, int] = {}
        self.by_spelling: dict[bytes | str, int] = {}
        self._literals: list[int] = []
        self._numberer: object = None

    def literals(self, numberer: object) -> list[int]:
        """Return the number that `numberer` assigned to each predicate, or `UNNUMBERED`.

        The caller fills in the list. It is cached for the most recent `numberer` only.
        """
        if numberer is not self._numberer:
            self._literals, self._numberer = [], numberer
        missing = len(self.predicates) - len(self._literals)
        if missing:
            self._literals += [UNNUMBERED] * missing
        return self._literals

    def forget_literals(self) -> None:
        """Invalidate the cached numbers after a rollback."""
        self._numberer = None


class Conjunction(msgspec.Struct, frozen=True, gc=False):
    """A normal form of one clause whose literals are all positive, by numbers of a vocabulary.

    Attributes
    ----------
    vocabulary : Vocabulary
    numbers : list of int
        Of its predicates, distinct, in order of first use; at least one.
    """

    vocabulary: Vocabulary
    numbers: list[int]

    def normal_form(self) -> NormalForm:
        """Return the equivalent `NormalForm`."""
        predicates = tuple([self.vocabulary.predicates[number] for number in self.numbers])
        return NormalForm(predicates, (tuple(range(0, 2 * len(predicates), 2)),))


class ConjunctionCompiler:
    """Compiles simple conjunctions for one schema and set of limits. Not thread-safe."""

    def __init__(
        self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS, text: TextCompiler | None = None
    ) -> None:
        self._schema = schema
        self._limits = limits
        self._vocabulary = Vocabulary()
        self._text = text or TextCompiler(schema, limits)
        # Each node or list member takes at least a byte, so this also bounds the node count.
        self._size_bytes_max = limits.nodes_per_subscription_max if limits.nesting_depth_max >= 1 else 0
        self._known_size_bytes_max = min(self._size_bytes_max, KNOWN_SIZE_BYTES_MAX)

    def read(self, data: bytes) -> Conjunction | None:
        """Compile a simple conjunction; return None if the general compiler is needed.

        Parameters
        ----------
        data : bytes
            An expression in JSON form, the text form as a JSON string, or anything else.
        """
        if len(data) > self._size_bytes_max:
            return None
        if data[:1] == b'"':
            try:
                text = _decode_json(data)
            except (msgspec.MsgspecError, UnicodeDecodeError):
                return None
            parts = text.split(" AND ")
            return self._conjunction(self._known(parts) or self._learnt_text(text, parts))
        for head, between in _STYLES:
            if data.startswith(head) and data.endswith(_END):
                pieces = data[len(head) : -3].split(between)
                break
        else:
            if not data.startswith(b'{"attr"') or not data.endswith(b"}"):
                return None
            pieces = [data[1:-1]]
        return self._conjunction(
            self._known(pieces) or (None if _COMPUTED.search(data) else self._learnt(pieces))
        )

    def text(self, text: str, size_bytes: int) -> Conjunction | None:
        """Do what `read` does for a text of known predicates, given its size as JSON; otherwise None."""
        if size_bytes > self._known_size_bytes_max:
            return None
        return self._conjunction(self._known(text.split(" AND ")))

    def texts(self, expressions: Sequence[bytes]) -> list[Conjunction | None]:
        """Do what `text` does for many expressions, as `read` takes them."""
        vocabulary, size_bytes_max = self._vocabulary, self._known_size_bytes_max
        number_of = vocabulary.by_spelling.get
        try:
            found: list[list[Any]] = [
                [*map(number_of, _decode_json(data).split(" AND "))]
                if data[:1] == b'"' and len(data) <= size_bytes_max
                else [None]
                for data in expressions
            ]
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return [None] * len(expressions)
        if self._schema.has_unique:
            return [None if None in numbers else self._conjunction(numbers) for numbers in found]
        return [
            None
            if None in (distinct := {*numbers}) or len(distinct) < len(numbers)
            else Conjunction(vocabulary, numbers)
            for numbers in found
        ]

    def _learnt_text(self, text: str, pieces: list[str]) -> list[int] | None:
        if " OR " in text:  # a disjunction would be cut in vain
            return None
        # With a single new piece, the split is right if that piece is a predicate.
        known_count = sum(map(self._vocabulary.by_spelling.__contains__, pieces))
        if known_count == len(pieces) - 1 < UNCUT_PIECES_MAX and (numbers := self._learnt(pieces)):
            return numbers
        found = self._text.cut(text)
        if found is None or not found[0].is_conjunction:
            return None
        return self._known(found[1]) or self._learnt(found[1])

    def _known(self, pieces: Sequence[bytes | str]) -> list[int] | None:
        known, numbers = self._vocabulary.by_spelling, []
        for piece in pieces:
            if (number := known.get(piece)) is None:
                return None
            numbers.append(number)
        return numbers

    def _conjunction(self, numbers: list[int] | None) -> Conjunction | None:
        vocabulary = self._vocabulary
        if numbers is None or len(set(numbers)) != len(numbers):
            return None
        if self._schema.has_unique and len(numbers) > 1:
            names = {vocabulary.predicates[number].attribute for number in numbers}
            if len(names) != len(numbers):
                return None  # ranges of one attribute may have to be intersected
        return Conjunction(vocabulary, numbers)

    def _learnt(self, pieces: Sequence[bytes | str]) -> list[int] | None:
        """Compile and cache new pieces; return None if one needs the general compiler."""
        if len(self._vocabulary.by_spelling) + len(pieces) > SPELLINGS_MAX:
            if len(pieces) > SPELLINGS_MAX:
                return None
            self._vocabulary = Vocabulary()  # existing conjunctions keep the old one alive
        vocabulary = self._vocabulary
        numbers = []
        for piece in pieces:
            number = vocabulary.by_spelling.get(piece)
            if number is None:
                predicate = self._predicate(piece)
                if predicate is None:
                    return None
                number = vocabulary.number.setdefault(predicate, len(vocabulary.predicates))
                if number == len(vocabulary.predicates):
                    vocabulary.predicates.append(predicate)
                vocabulary.by_spelling[piece] = number
            numbers.append(number)
        return numbers

    def _predicate(self, piece: bytes | str) -> Predicate | None:
        if len(piece) > SPELLING_SIZE_BYTES_MAX:
            return None
        literal = self._text.literal(piece) if isinstance(piece, str) else self._json_literal(piece)
        return None if literal is None or literal.negated else literal.predicate

    def _json_literal(self, piece: bytes) -> Literal | None:
        # A tag may stand for any number of members, and only some tags are constants.
        if piece.count(b"$") > piece.count(b'"$attr"'):
            return None
        try:
            obj = _decode_json(b"{%b}" % piece)
            atom = expression_from_json(obj, self._limits)
            return canonical_literal(atom, self._schema) if type(atom) is Atom else None
        except (PubSubError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return None
