r"""A literal prefilter on raw JSON lines for ANY ATTRIBUTE predicates.

Such a predicate can hold only if its literal occurs in the line. One linear-time regular expression searches
for all literals before decoding. False positives are possible, false negatives are not:

- Each literal contributes its longest run without wildcards or characters that JSON escapes. The search
  ignores case; RE2 folds to the same ASCII letters as `values.fold`.
- JSON may escape any character, as in ``\u0041``, so lines with such escapes pass.
- A float may be written differently in the line, so a literal that could be part of one disables the filter.

Without this module, `match` takes 2.7 times the CPU time on the public Windows logs.
"""

import re
from collections.abc import Callable, Iterable

import re2

from pubsub_cluster.language.expression import Atom, Operator

PREFILTER_MEMORY_BYTES_MAX = 16 << 20
LITERALS_MAX = 2_000
"""With more, building and running the prefilter costs more than it saves."""
_LITERAL_OPERATORS = frozenset(
    {Operator.EQ, Operator.IN, Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS, Operator.LIKE}
)
# Printable ASCII that JSON does not escape and that is no wildcard of `like`.
_PLAIN_RUN = re.compile(r"[ !#-)+-.0->@-\[\]-~]+")
_PART_OF_A_FLOAT = re.compile(r"[-+0-9.einfa]*", re.IGNORECASE)
# Escapes of ASCII, and of the two other characters that fold to an ASCII letter.
_ESCAPES = r"\\u00[2-7]|\\u017[fF]|\\u212[aA]"

LineTest = Callable[[bytes], bool]


def compile_line_filter(atoms: Iterable[Atom]) -> LineTest | None:
    """Return a filter that passes every JSON line that one of the ANY ATTRIBUTE atoms may match.

    Returns None if an atom has no usable literal, as with a regular expression, or if there are too many.
    """
    needed = _runs(atoms)
    if needed is None:
        return None
    if not needed:
        return lambda line: False
    options = re2.Options()
    options.max_mem = PREFILTER_MEMORY_BYTES_MAX
    pattern = "|".join(re2.escape(run) for run in needed)
    search = re2.compile(f"(?i:{pattern})|{_ESCAPES}", options).search
    return lambda line: search(line) is not None


def _runs(atoms: Iterable[Atom]) -> list[str] | None:
    """Return lower-case literals, one of which occurs in every matching line; None if unknown."""
    runs: set[str] = set()
    for atom in atoms:
        if atom.operator not in _LITERAL_OPERATORS or atom.ignore_accents:
            return None
        for literal in atom.value if isinstance(atom.value, tuple) else (atom.value,):
            run = _plain_run(str(literal))
            if run is None:
                return None
            runs.add(run.lower())
    if len(runs) > LITERALS_MAX:
        return None
    # A run that has another one in it adds nothing.
    return sorted(run for run in runs if not any(other != run and other in run for other in runs))


def _plain_run(literal: str) -> str | None:
    """Return the literal's longest run that JSON does not escape, or None if there is no usable one."""
    if _PART_OF_A_FLOAT.fullmatch(literal):
        return None
    runs = _PLAIN_RUN.findall(literal)
    return max(runs, key=len) if runs else None
