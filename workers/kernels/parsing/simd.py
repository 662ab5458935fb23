"""Byte searches over one block of 16 bytes, as portable LLVM vector code.

Each returns the offset of the first hit, or `BLOCK_BYTES`; the whole block must exist. Without the compiler,
and with bounds checks, they are plain loops that read the same bytes.
"""

from collections.abc import Callable
from typing import Any

import numba
from llvmlite import ir

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.workers.kernels._jit import leaf

BLOCK_BYTES = 16

_BLOCK = ir.VectorType(ir.IntType(8), BLOCK_BYTES)
_WORD = ir.IntType(64)
_numba: Any = numba


def _search(one: int, other: int, below: int) -> Callable[[U1, int], int]:
    """Make a search for two byte values, and for bytes that are less than `below` when read as signed."""

    def plain(data: U1, at: int) -> int:
        found = BLOCK_BYTES
        for step in range(BLOCK_BYTES):
            byte = data[at + step]
            if byte in (one, other) or (byte ^ 128) < below + 128:
                found = min(found, step)
        return found

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        array = context.make_array(signature.args[0])(context, builder, arguments[0])
        address = builder.bitcast(builder.gep(array.data, [arguments[1]]), ir.PointerType(_BLOCK))
        block = builder.load(address, align=1, typ=_BLOCK)
        hits = builder.icmp_signed("<", block, ir.Constant(_BLOCK, [below] * BLOCK_BYTES))
        for byte in (one, other):
            hits = builder.or_(
                hits, builder.icmp_signed("==", block, ir.Constant(_BLOCK, [byte] * BLOCK_BYTES))
            )
        mask = builder.zext(builder.bitcast(hits, ir.IntType(BLOCK_BYTES)), _WORD)
        return builder.cttz(builder.or_(mask, _WORD(1 << BLOCK_BYTES)), ir.IntType(1)(1))

    def vector(typing_context: Any, data: Any, at: Any) -> Any:
        return numba.types.int64(data, numba.types.int64), generate

    if _numba.config.DISABLE_JIT or _numba.config.BOUNDSCHECK:
        return leaf(plain)
    compiled: Callable[[U1, int], int] = _numba.extending.intrinsic(vector)
    return compiled


first_dot = _search(ord("."), ord("."), below=-128)
first_non_ascii = _search(0x80, 0x80, below=0)
first_string_special = _search(ord('"'), ord("\\"), below=0x20)
"""A quote, a backslash, a control character or a byte outside ASCII."""
