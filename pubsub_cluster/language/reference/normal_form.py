"""Evaluates normal forms in plain Python.

Tests and the tuner's self-check use this as the oracle for kernels, layouts and the delta, so it shares only
the string operators with them.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from typing import Any

from pubsub_cluster.language.arithmetic import sides_compare
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.expression import Operator, Reading
from pubsub_cluster.language.predicate import KIND_OF_READING, NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import read_all
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.strings.match import comparable, compile_text

Values = Mapping[str, tuple[Any, ...]]


def typed(value: Any) -> tuple[ValueKind, Any]:
    """Return kind and constant of a canonical event value."""
    if isinstance(value, bool):
        return ValueKind.BOOLEAN, value
    if isinstance(value, str):
        return ValueKind.TEXT, value.encode()
    return ValueKind.NUMBER, value


def predicate_holds(predicate: Predicate, values: Values) -> bool:
    """Return whether some value satisfies a predicate; `values` as `flatten_event` gives them."""
    if predicate.kind is PredicateKind.COMPARE:
        operator, reading = Operator(predicate.text_operator), predicate.reading
        left, right = (values.get(str(name), ()) for name in (predicate.attribute, predicate.other))
        if any(ignored := (predicate.ignore_case, predicate.ignore_accents)):
            return sides_compare(
                operator, left, right, Reading.PLAIN, lambda text: comparable(text, *ignored)
            )
        return sides_compare(operator, left, right, reading)
    return any(_value_holds(predicate, value) for value in _candidates(predicate, values))


def form_holds(form: NormalForm, values: Values) -> bool:
    """Return whether an event satisfies a normal form; `values` as `flatten_event` gives them."""
    return compile_form(form)(values)


def compile_form(form: NormalForm) -> Callable[[Values], bool]:
    """Return `form_holds` for one form, with its patterns and its check compiled once."""
    check = check_of(form)
    check_holds = None if check is None else compile_expression(check)
    tests = [_compile_predicate(predicate) for predicate in form.predicates]

    def test(values: Values) -> bool:
        if not literals_hold(form, lambda literal: tests[literal >> 1](values) != bool(literal & 1)):
            return False
        return check_holds is None or check_holds(values)

    return test


def _compile_predicate(predicate: Predicate) -> Callable[[Values], bool]:
    if predicate.kind is not PredicateKind.TEXT:
        return partial(predicate_holds, predicate)
    text_test = cache(partial(compile_text, predicate))  # compiled when a text first reaches it
    return lambda values: any(
        isinstance(value, str) and text_test()(value) for value in _candidates(predicate, values)
    )


def literals_hold(form: NormalForm, literal_holds: Callable[[int], bool]) -> bool:
    """Return whether the clauses or the program of a form hold, given the truth of each literal."""
    if form.clauses is not None:
        return any(all(map(literal_holds, clause)) for clause in form.clauses)
    stack: list[bool] = []
    for step in form.program:
        if step >= 0:
            stack.append(literal_holds(step))
            continue
        count, is_or = divmod(-step, 2)
        operands = stack[-count:]
        del stack[-count:]
        stack.append(any(operands) if is_or else all(operands))
    (result,) = stack
    return result


def _candidates(predicate: Predicate, values: Values) -> Iterator[Any]:
    if predicate.attribute is None:
        return (value for entry in values.values() for value in entry)
    reading, names = predicate.reading or Reading.PLAIN, (predicate.attribute, *predicate.also_in)
    return (value for name in names for value in read_all(reading, values.get(name, ())))


def _value_holds(predicate: Predicate, value: Any) -> bool:
    kind, constant = typed(value)
    kind = KIND_OF_READING.get(predicate.reading or Reading.PLAIN, kind)
    if predicate.kind is PredicateKind.EXISTS:
        return True
    if predicate.kind is PredicateKind.SET:
        return (kind, constant) in predicate.constants
    if predicate.kind is PredicateKind.TEXT:
        return kind is ValueKind.TEXT and compile_text(predicate)(value)
    if kind is not predicate.value_kind:
        return False
    if predicate.kind is PredicateKind.EXCEPT:
        return (kind, constant) not in predicate.constants
    lo: Any = predicate.lo
    hi: Any = predicate.hi
    above = lo is None or (constant > lo if predicate.lo_open else constant >= lo)
    below = hi is None or (constant < hi if predicate.hi_open else constant <= hi)
    return above and below
