"""Converts w * 10**q, for w below 2**64, to the nearest double.

Small cases take one exact multiplication or division. The rest use a table of 128-bit powers of five (Lemire,
"Number parsing at a gigabyte per second", 2021). That always decides the rounding (Mushtak and Lemire,
"Fast number parsing without fallback", 2023). Subnormals and overflow return NaN and are left to Python.
"""

import numpy as np

from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.scalars import Word, float64, int64, uint64

_EXPONENT_MIN, _EXPONENT_MAX = -342, 308
_LOW = uint64(0xFFFFFFFF)
_HALF = uint64(32)
_ONE = uint64(1)
_UNSETTLED = uint64(0x1FF)  # bits below the 53 of a double, the rounding bit and one more
_BIAS = 1023


def _power_of_five(exponent: int) -> int:
    """Return the leading 128 bits of 5**exponent: cut off for positive ones, rounded up for negative."""
    if exponent >= 0:
        power: int = 5**exponent
        shift = power.bit_length() - 128
        return power >> shift if shift >= 0 else power << -shift
    power = 5**-exponent
    bits = (power - 1).bit_length()
    found: int = (1 << (bits + 127 if bits < 64 else 2 * bits + 128)) // power + 1
    return found >> (found.bit_length() - 128)


_POWERS = [_power_of_five(exponent) for exponent in range(_EXPONENT_MIN, _EXPONENT_MAX + 1)]
_POWER_HIGH = np.array([power >> 64 for power in _POWERS], np.uint64)
_POWER_LOW = np.array([power & 0xFFFFFFFFFFFFFFFF for power in _POWERS], np.uint64)
_TENS = 10.0 ** np.arange(23)
_TWOS = np.array([2.0 ** (power - _BIAS - 52) for power in range(2047)])


@leaf
def _product(a: Word, b: Word) -> tuple[Word, Word]:
    """Return the two words of a 64-bit product, the high one first."""
    a_high, a_low = a >> _HALF, a & _LOW
    b_high, b_low = b >> _HALF, b & _LOW
    low = a_low * b_low
    cross = a_high * b_low + (low >> _HALF)
    other = a_low * b_high + (cross & _LOW)
    return a_high * b_high + (cross >> _HALF) + (other >> _HALF), a * b


@leaf
def _leading_zeros(word: Word) -> int:
    count = 0
    step = 32
    while step:
        if word >> uint64(64 - step) == 0:
            count += step
            word <<= uint64(step)
        step >>= 1
    return count


@kernel
def nearest_double(digits: Word, exponent: int) -> float:
    """Return the double nearest to ``digits * 10**exponent``, or NaN if the caller must convert it."""
    if digits == 0:
        return 0.0
    if digits <= uint64(1 << 53) and -22 <= exponent <= 22:
        near = float64(digits)
        return near / _TENS[-exponent] if exponent < 0 else near * _TENS[exponent]
    if exponent < _EXPONENT_MIN or exponent > _EXPONENT_MAX:
        return np.nan
    zeros = _leading_zeros(digits)
    shifted = digits << uint64(zeros)
    at = exponent - _EXPONENT_MIN
    high, low = _product(shifted, _POWER_HIGH[at])
    if high & _UNSETTLED == _UNSETTLED:
        more, _ = _product(shifted, _POWER_LOW[at])
        low = low + more
        if more > low:
            high = high + _ONE
    upper = int64(high >> uint64(63))
    cut = uint64(upper + 64 - 52 - 3)
    mantissa = high >> cut
    power = ((217706 * exponent) >> 16) + 63 + upper - zeros + _BIAS
    if power <= 0 or power >= 2046:
        return np.nan
    if low <= _ONE and -4 <= exponent <= 23 and mantissa & uint64(3) == _ONE and mantissa << cut == high:
        mantissa &= ~_ONE  # exactly half way: to even
    mantissa = (mantissa + (mantissa & _ONE)) >> _ONE
    return float64(mantissa) * _TWOS[power]
