"""What the JSON and MessagePack tokenizers pass to the scanner.

A token is ``(type, end, integer, double)``, where `end` is the position after it. Types are bits, so that
the flags of a trie node can say which of them its attribute takes without conversion.
"""

from typing import TypeAlias

Token: TypeAlias = tuple[int, int, int, float]

INVALID = 0  # malformed, or so unusual that the plain decoder must decide about the event
BOOLEAN = 1  # `integer` is 0 or 1
INTEGER = 2
DOUBLE = 4
STRING = 8  # `integer` is where its bytes start
ESCAPED_STRING = 16
LONG_NUMBER = 32  # valid, but only Python can convert it exactly
EXTENSION = 64  # MessagePack; only Python can tell whether it is valid
NULL = 128
OBJECT = 256  # `integer` is the number of members (MessagePack only)
ARRAY = 512
