"""Tells an edit of a rule from another spelling of it."""

from pubsub_cluster.language.predicate import NormalForm, Predicate


def meaning_of(form: NormalForm) -> bytes:
    """Return what is equal for all spellings of a rule, also if they order its conditions differently.

    Keyed streams store a checksum of it, so for them a change of the result is an edit of every rule.
    """
    tests = list(map(_text_of, form.predicates))
    if form.clauses is None:
        return repr((tests, form.program)).encode()
    return repr(sorted(sorted((tests[one >> 1], one & 1) for one in own) for own in form.clauses)).encode()


def have_same_meaning(one: NormalForm, other: NormalForm) -> bool:
    """Compare `meaning_of` two rules. Most edits change a bound, which is quicker to see."""
    bounds = [{(test.attribute, test.lo, test.hi) for test in form.predicates} for form in (one, other)]
    return one == other or (bounds[0] == bounds[1] and meaning_of(one) == meaning_of(other))


def _text_of(predicate: Predicate) -> str:
    is_search = predicate.ignore_case and predicate.text_operator == "matches words"  # it keeps the capitals
    constants = [
        one.decode().lower() if is_search and isinstance(one, bytes) else one
        for _, one in predicate.constants
    ]
    fields = predicate._replace(constants=())._asdict().items()
    given = [f"{name}={one!s}" for name, one in fields if one != Predicate._field_defaults.get(name)]
    return repr((given, constants))
