"""Splits lines of CSV into rows, and finds the rows that contradict a style of quoting.

A file does not say how its writer escapes quotes. With the wrong style, or with two stray quotes, several
rows can silently become one. This module notices such rows, and looks for another style that explains them.
"""

import importlib.util
import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

# An instance of our own, because the module's limit on a cell's size would change for the whole process.
_spec: Any = importlib.util.find_spec("_csv")
_spec.loader.exec_module(csv := importlib.util.module_from_spec(_spec))
csv.field_size_limit(32 << 20)  # twice the longest line

OPEN = "a quote is never closed"
_NESTED = re.compile(r"\([^()]*\)|\[[^\[\]]*\]|'[^'\n]*'")


class Parsed(NamedTuple):
    """A row of the lines from `start` to before `stop`. With a `fault`, its cells mean nothing."""

    start: int
    stop: int
    cells: list[str]
    fault: str = ""


class Splitter(NamedTuple):
    """A table's way to write rows. `quotes` is a value of the option; None is ``double``, but with doubts."""

    separator: str
    width: int
    is_padded: bool
    quotes: str | None
    rule_width: int = 0  # in a table of rules, the cells up to the expression, and at least two

    def reader(self, lines: Iterable[str], strict: bool = False) -> Any:
        """Return a `csv.reader`."""
        is_escaped = self.quotes == "backslash"
        # Other backslashes are text, as in a path or a regular expression, but `csv` would drop them.
        escape = re.compile(rf'(\\["\\\n{re.escape(self.separator)}])|\\')
        return csv.reader(
            (escape.sub(lambda found: found[1] or r"\\", line) for line in lines) if is_escaped else lines,
            delimiter=self.separator,
            skipinitialspace=self.is_padded,
            quoting=csv.QUOTE_NONE if self.quotes == "none" else csv.QUOTE_MINIMAL,
            escapechar="\\" if is_escaped else None,
            strict=strict,
        )

    def rows(self, lines: list[str]) -> Iterator[Parsed]:
        """Parse lines that have their line ends. The last row may be `OPEN`."""
        reader, start = self.reader([*lines, ""], strict=True), 0  # only an open quote reads the extra line
        while start < len(lines):
            try:
                cells, fault = next(reader), ""
            except csv.Error as error:
                cells, fault = self._despite(error, lines[start : reader.line_num])
            if (stop := reader.line_num) > len(lines):
                fault = OPEN
            elif self.quotes is None and not fault and (stop > start + 1 or len(cells) != self.width):
                fault = self._doubt("".join(lines[start:stop]), cells)
            yield Parsed(start, stop, cells, fault)
            start = stop

    def spans_rows(self, text: str) -> bool:
        """Return whether the lines of one row look like rows themselves, which two stray quotes joined."""
        lines = list(filter(str.strip, text.split("\n")))
        if len(lines) < 2 or self.width < 2:
            return False
        if self.rule_width and '""' not in text and any(map(self._has_rule, text.split('"')[1::2])):
            return True
        if self.separator == "\t":
            encloses_tab = text.count("\t") >= self.width
            fitting = [encloses_tab and line.count("\t") >= self.width // 2 for line in lines]
        elif '""' in text or (len(lines) == 2 and text.count('"') > 2):  # its writer knows how to quote
            return False
        else:  # in an address or a sentence, a space follows the comma
            prose = "\n" if self.is_padded else f"{self.separator} "
            counts = [line.count(self.separator) - line.count(prose) for line in lines]
            fitting = [count == self.width - 1 for count in counts]
            if fitting[0] and fitting[-1] and all(counts):  # the rows between may be short
                return True
        return sum(fitting) * 3 > len(lines) * 2

    def _has_rule(self, cell: str) -> bool:
        """Return whether a later line of a cell has enough separators, outside lists, texts and prose."""
        find = re.compile(rf"{re.escape(self.separator)}(?! |$)").findall
        lines = _NESTED.sub("x", cell).split("\n")[1:]
        return any(len(find(line.strip())) >= self.rule_width - 1 for line in lines)

    def other_quotes(self, lines: list[str], rows: list[Parsed]) -> str | None:
        """Return the style that explains all faults of `rows`, if there is one."""
        if any('\\"' in line for line in lines):
            others = list(self._replace(quotes="backslash").rows(lines))
            if others[-1].fault == OPEN and len(others) > 1:  # more lines may follow
                others.pop()
            if not any(row.fault or any(row.cells[self.width :]) for row in others):
                return "backslash"
        faulty = [lines[row.start] for row in rows if row.fault]
        sound = ("".join(lines[row.start : row.stop]) for row in rows if not row.fault)
        quoted = list(filter(self.has_quoted_cell, sound))
        if any(line.count(self.separator) != self.width - 1 for line in faulty):
            return None
        if self.separator not in "\t|":  # such files nearly always quote, so a lone quote is damage
            cells = (cell for line in faulty for cell in line.split(self.separator))
            return None if quoted or any(cell.count('"') % 2 for cell in cells) else "none"
        needs_quotes = any('""' in text or text.count(self.separator) != self.width - 1 for text in quoted)
        is_multiline = any("\n" in text.rstrip() for text in quoted)
        return None if needs_quotes or is_multiline or 2 * len(quoted) > len(rows) else "none"

    def has_quoted_cell(self, text: str) -> bool:
        """Return whether a cell starts with a quote."""
        starts = (f'{self.separator}{" " * self.is_padded}"', '\n"')
        return '"' in text and (text.startswith('"') or any(each in text for each in starts))

    def _despite(self, error: Exception, lines: list[str]) -> tuple[list[str], str]:
        """Accept spaces after a closing quote, which align columns."""
        spaces = rf'(?<=") +(?={re.escape(self.separator)}|\r?$)'
        try:
            if len(lines) == 1:
                return next(self.reader([re.sub(spaces, "", lines[0])], strict=True)), ""
        except csv.Error:
            pass
        return [], "text follows a closing quote" if "expected after" in str(error) else str(error)

    def _doubt(self, text: str, cells: list[str]) -> str:
        if self.spans_rows(text):
            return "its quotes enclose lines that look like rows"
        if len(cells) > self.width and '\\"' in text and any(cells[self.width :]):
            return "a backslash may escape a quote"
        if self.separator == "\t" and len(cells) < self.width == text.count("\t") + 1:
            return "its quotes enclose a tab that the row needs"
        return ""
