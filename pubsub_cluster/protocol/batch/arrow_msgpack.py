"""Encodes a nested Arrow array as MessagePack with array operations.

`arrow_values.json_values` defines the result, and handles the rarer types here.

Without this module, publishing NESTED events as an Arrow table takes 2.2 times the CPU time.
"""

from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.protocol.batch.arrow_values import doubles_of, json_values

# MessagePack's tag for each width of the number that follows it.
_INTEGER = {">i1": 0xD0, ">i2": 0xD1, ">i4": 0xD2, ">i8": 0xD3, ">u8": 0xCF}
_STRING = {">u1": 0xD9, ">u2": 0xDA, ">u4": 0xDB}
_ARRAY = {">u2": 0xDC, ">u4": 0xDD}
_MAP = {">u2": 0xDE, ">u4": 0xDF}
_DOUBLE, _NIL, _FALSE, _TRUE = 0xCB, b"\xc0", b"\xc2", b"\xc3"


def encoded_values(array: pa.Array) -> list[Any]:
    """Return values that msgspec encodes with the same meaning as `json_values`."""
    try:
        array.validate(full=True)
        encoded = _encoded(array)
    except OverflowError, TypeError, ValueError:  # a wide integer, or a value that refuses its event
        return json_values(array)
    return [value and msgspec.Raw(value) for value in encoded.to_pylist()]


def _encoded(array: pa.Array) -> pa.Array:
    """Return the bytes of each value; a null stays null."""
    kind = array.type
    if pa.types.is_boolean(kind):
        return pc.if_else(array, _bytes(_TRUE), _bytes(_FALSE))
    if pa.types.is_string(kind) or pa.types.is_large_string(kind):
        sizes = pc.binary_length(array).fill_null(0).to_numpy()
        return _joined(_narrowest(sizes, _STRING), array.cast(pa.large_binary()))
    if pa.types.is_integer(kind):
        encoded = _narrowest(array.fill_null(0).to_numpy(), _INTEGER)
    elif pa.types.is_floating(kind):
        encoded = _tagged(doubles_of(array), ">f8", _DOUBLE)
    elif pa.types.is_struct(kind):
        encoded = _structs(array)
    elif pa.types.is_list(kind) or pa.types.is_large_list(kind):
        sizes = array.value_lengths().fill_null(0).to_numpy()
        items = pa.LargeListArray.from_arrays(
            np.append(0, np.cumsum(sizes)), _encoded(array.flatten()).fill_null(_NIL)
        )
        encoded = _joined(_narrowest(sizes, _ARRAY), pc.binary_join(items, _bytes(b"")))
    else:
        values = [None if one is None else msgspec.msgpack.encode(one) for one in json_values(array)]
        return pa.array(values, pa.large_binary())
    return pc.if_else(array.is_valid(), encoded, _bytes(None)) if array.null_count else encoded


def _structs(array: pa.StructArray) -> pa.Array:
    counts, pieces = np.zeros(len(array), np.int64), []
    for field, child in zip(array.type, array.flatten(), strict=True):
        key, values = _bytes(msgspec.msgpack.encode(field.name)), _encoded(child)
        counts += values.is_valid().to_numpy(zero_copy_only=False)
        pieces += [_joined(key, values).fill_null(b"")] if values.null_count else [key, values]
    return _joined(_narrowest(counts, _MAP), *pieces)


def _narrowest(numbers: npt.NDArray[Any], tags: dict[str, int]) -> pa.Array:
    low, high = int(numbers.min(initial=0)), int(numbers.max(initial=0))
    for dtype, tag in tags.items():
        if np.iinfo(dtype).min <= low and high <= np.iinfo(dtype).max:
            return _tagged(numbers, dtype, tag)
    raise OverflowError(high)


def _tagged(numbers: npt.NDArray[Any], dtype: str, tag: int) -> pa.Array:
    records = np.empty(len(numbers), [("tag", "u1"), ("number", dtype)])
    records["tag"], records["number"] = tag, numbers
    offsets = np.arange(len(numbers) + 1, dtype=np.int64) * records.itemsize
    return pa.Array.from_buffers(
        pa.large_binary(), len(numbers), [None, pa.py_buffer(offsets), pa.py_buffer(records.tobytes())]
    )


def _joined(*pieces: Any) -> pa.Array:
    return pc.binary_join_element_wise(*pieces, _bytes(b""))


def _bytes(value: bytes | None) -> pa.Scalar:
    return pa.scalar(value, pa.large_binary())
