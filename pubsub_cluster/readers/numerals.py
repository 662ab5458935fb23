"""Parses numbers as people write them: with a decimal point or comma, thousands separators and a currency.

A numeral such as ``1,234`` has two readings, so it cannot be decided alone. `detect_decimal` therefore
chooses the decimal mark that most of the unambiguous numbers use.
"""

import math
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable

AMBIGUOUS_NUMBER = re.compile(r"[-+]?[1-9][0-9]{0,2}[.,][0-9]{3}")
"""``1,234`` and ``1.234``: the mark may separate decimals or thousands."""
MARK_NAMES = {".": "point", ",": "comma"}
NUMBER_LENGTH_MAX = 400

_GROUPING = " '\u00a0\u202f\u2019"
_NUMBERS = {
    mark: re.compile(
        rf"[-+]?(?=[{mark}]?\d)(?:\d*|[1-9]\d{{0,2}}(?:[{other}{_GROUPING}]\d{{3}})+{lakhs})"
        rf"([{mark}]\d*)?([eE][-+]?\d+)?"
    )
    for mark, other, lakhs in ((".", ",", r"|[1-9]\d?(?:,\d\d)+,\d{3}(?![,\d])"), (",", ".", ""))
}
_TO_PYTHON = {mark: str.maketrans(mark, ".", other + _GROUPING) for mark, other in (".,", ",.")}
# Any three capitals would also take units and months.
_CODES = (
    "AED ARS AUD BDT BGN BHD BOB BRL BTC BYN CAD CHF CLP CNY COP CRC CZK DKK DOP DZD EGP ETB ETH EUR GBP GEL "
    "GHS GTQ HKD HRK HUF IDR ILS INR IQD IRR ISK JOD JPY KES KHR KRW KWD KZT LBP LKR MAD MMK MUR MXN MYR NGN "
    "NOK NPR NZD OMR PAB PEN PHP PKR PLN PYG QAR RMB RON RSD RUB SAR SEK SGD THB TND TRY TWD TZS UAH UGX USD "
    "UYU UZS VES VND XAF XOF ZAR ZMW"
)
_CURRENCY = (
    f"[A-Z]{{0,3}}[$£¥฿\u20a0-\u20c0￥￡]|{_CODES.replace(' ', '|')}"
    r"|(?:[Kk]r|Fr|Rs|Rp|руб|грн|лв)\.?|zł|Kč|Ft|lei|TL|RM|円|元|원"  # noqa: RUF001
)
_AMOUNT = re.compile(
    rf"([-+(\s]*+)(?:({_CURRENCY})([-+(\s]*+))?([.,]?\d(?:[.,{_GROUPING}]?\d)*+)(?:[.,][-\u2013]{{1,2}})?"
    rf"([-)\s]*+)(?:({_CURRENCY}|%)([-)\s]*+))?"
)
_ACCOUNTING_ZERO = re.compile(rf"({_CURRENCY})\s*+-|-\s*+({_CURRENCY})")
_AROUND = f"[-+()\u2212\u2013%.,{_GROUPING}]*"
MAY_BE_NUMBER = (
    rf"^{_AROUND}({_CURRENCY})?{_AROUND}(\d+(,\d\d)*([.,{_GROUPING}]\d{{3}})*([.,]\d*)?([eE][-+]?\d+)?)?"
    rf"{_AROUND}({_CURRENCY})?{_AROUND}$|^.{{0,9}}[^\P{{Nd}}0-9]"
)
"""For RE2. It is found in every cell that is a number, and in few others."""
_SIGNS = {"": "", "+": "", "-": "-", "()": "-"}


def split_amount(cell: str) -> tuple[str, str]:
    """Return a cell as a signed numeral and its currency or ``%``; a debit may be in brackets.

    ``PEN15`` is more likely an article number than an amount.
    """
    if len(cell) > NUMBER_LENGTH_MAX:
        return "", ""
    if not cell.isascii() and re.match(".{0,9}[\uff10-\uff19]", cell):  # full width, as typed in East Asia
        cell = unicodedata.normalize("NFKC", cell)
    if cell[:1].isdecimal() and cell[-1].isdecimal():
        return cell, ""
    cell = cell.replace("\u2212", "-")
    if (found := _AMOUNT.fullmatch(cell)) is None:
        zero = _ACCOUNTING_ZERO.fullmatch(cell)
        return ("0", zero[1] or zero[2]) if zero else (cell, "")
    before, prefix, between, digits, after, suffix, end = found.groups("")
    sign = _SIGNS.get("".join((before + between + after + end).split()))
    is_article = len(cell) == len(digits) + 3 and digits.isdecimal() and (prefix or suffix) in _CODES.split()
    return (cell, "") if sign is None or is_article else (sign + digits, suffix or prefix)


def parse_number(numeral: str, mark: str) -> int | float | None:
    """Return the finite number that `numeral` is with this decimal mark."""
    if (found := _NUMBERS[mark].fullmatch(numeral)) is None:
        return None
    text = numeral.translate(_TO_PYTHON[mark])
    if not (found[1] or found[2]):
        return int(text)
    return number if math.isfinite(number := float(text)) else None


def marks_of(numeral: str) -> str:
    """Return the decimal marks with which `numeral` is a number."""
    point = "." if _NUMBERS["."].fullmatch(numeral) else ""
    # Three points make an IP address more often than a billion.
    return f"{point}," if numeral.count(".") != 3 and _NUMBERS[","].fullmatch(numeral) else point


def detect_decimal(numerals: Iterable[str], separator: str) -> str | None:
    """Return the decimal mark that most unambiguous numbers use; None if there is no majority."""
    votes = Counter(marks_of(each) for each in numerals if "." in each or "," in each)
    if votes["."] == votes[","]:
        # Between commas, a quoted "1,2" is more likely a list than a reason to read 1.5 as text.
        return "." if votes["."] and separator == "," else None
    return "." if votes["."] > votes[","] else ","
