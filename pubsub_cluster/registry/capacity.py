"""Upper bounds on the catalogue space of a set's changes, which is reserved before they are committed."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from pubsub_cluster.language.compiler.vocabulary import Form, NumberedForm, Vocabulary
from pubsub_cluster.language.predicate import NormalForm, Predicate
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts
from pubsub_cluster.shm.catalogue.draft import forms_capacity
from pubsub_cluster.storage.change_groups import Change


def changes_bound(changes: Sequence[Change], forms: Sequence[Form]) -> CatalogueCounts:
    """Return the most space that some changes need, each of which adds a row."""
    ids, owners, expressions, window_count = [], set(), [], 0
    for change in changes:
        ids.append(change.subscription_id)
        owners.add(change.owner)
        expressions.append(change.expression or b"")
        window_count += change.valid_from is not None or change.valid_until is not None
    return rows_bound(ids, owners, window_count, forms, expressions)


def rows_bound(
    ids: Iterable[str],
    owners: set[str],
    window_count: int,
    forms: Sequence[Form],
    expressions: Iterable[bytes],
) -> CatalogueCounts:
    """Return the most space that some rows need; `expressions` are those of `forms`, as JSON."""
    # An AND of atoms needs no more than its text shows, which is quicker to measure than its predicates.
    texts, others, atom_count = [], [], 0
    for form, expression in zip(forms, expressions, strict=True):
        if type(form) is NumberedForm and form.clause_plan.is_plain:
            texts.append(expression)
            atom_count += len(form.numbers)
        else:
            others.append(form)
    text = b"".join(texts)
    needed = _forms_bound(others) if others else NO_COUNTS
    return CatalogueCounts(
        len(forms),
        window_count,
        len("".join(ids).encode()),
        len(texts) + needed.clauses,
        atom_count + needed.literals,
        atom_count + needed.predicates,
        2 * atom_count + text.count(b",") + needed.constants,
        2 * len(text) + len("".join(owners).encode()) + needed.heap,
        2 * atom_count + needed.attributes,
        len(owners),
    )


def _forms_bound(forms: list[Form]) -> CatalogueCounts:
    """Measure each numbered predicate once: a vocabulary remembers where a catalogue has stored it."""
    numbers: defaultdict[Vocabulary, set[int]] = defaultdict(set)
    unnumbered: list[NormalForm] = []
    predicates: list[Predicate] = []
    clauses: list[tuple[int, ...]] = []
    for form in forms:
        if isinstance(form, NumberedForm):
            numbers[form.vocabulary].update(form.numbers)
            clauses += form.clause_plan.clauses or (form.clause_plan.program,)
            if form.pseudo_predicate is not None:
                predicates.append(form.pseudo_predicate)
        else:
            unnumbered.append(form)
    for vocabulary, used in numbers.items():
        predicates += map(vocabulary.predicates.__getitem__, used)
    return forms_capacity([*unnumbered, NormalForm(tuple(predicates), tuple(clauses))])
