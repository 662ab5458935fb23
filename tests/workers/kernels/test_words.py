"""The kernels for words, accents and stems against their Python forms."""

import os
import sys
import unicodedata
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby, pairwise
from random import Random

import pytest

from pubsub_cluster import Engine, search
from pubsub_cluster.base.deadline import OutOfTime, Watch
from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.words import CLASSIFIED_MAX, class_of
from pubsub_cluster.workers.kernels.words.boundaries import CLASS_MASK
from pubsub_cluster.workers.strings.accents import unaccented_rows
from pubsub_cluster.workers.strings.words import characters, table
from tests.support.words import compounds_of, rows_of, text_of

WORDS = Reading(by_words=True)


def rewritten_texts(texts, how, words=table.WORD_TABLE):
    """Return what `Reading.text` should, put together from the table's words."""
    rows, found = rows_of(texts), []
    if not how.by_words:
        _, _, starts, stops, data = unaccented_rows(rows)
        return [data[start:stop].tobytes().decode() for start, stop in zip(starts, stops, strict=True)]
    offsets, numbers, _ = words.numbered(rows[2:], len(rows.data), how, {})
    terms = set(words.terms(numbers, how).split())
    assert terms == {term for text in texts for term in how.text(text).split()}
    known = words.analyses(how)
    written, analysed = known.word_heap.tobytes(), known.heap.tobytes()

    def analysis(word):
        if at := known.start[word]:
            text = analysed[at : analysed.index(b"\n", at)].decode()
            return text.replace(" ,", ",,") if how.whole_numbers else text
        return "\x7f " + written[known.word_start[word] : known.word_start[word + 1]].decode()

    for start, stop in pairwise(offsets):
        each = [one for word in numbers[start:stop] for one in analysis(word).split("\t")]
        versions = (" " + "".join(one[2:] for one in each if ord(one[0]) >> at & 1) for at in range(6))
        found.append("".join(version for version, _ in groupby(versions)))
    return found


@pytest.mark.long
@pytest.mark.parametrize(
    "how",
    [
        WORDS,
        Reading(False, True),
        Reading(True, True),
        Reading(True, True, "french"),
        Reading(True, False, "english"),
        Reading(True, compounds=True),
        Reading(True, True, "french", compounds=True, keeps_endings=True),
        Reading(True, True, whole_numbers=True),
        Reading(True, True, compounds=True, points=True),
    ],
    ids=str,
)
def test_batches_are_rewritten_like_single_texts(how):
    random = Random(1)
    texts = [(compounds_of if how.compounds else text_of)(random, 7) for _ in range(3_000)]
    assert rewritten_texts(texts, how) == list(map(how.text, texts))


@pytest.mark.long
def test_every_canonical_variant_has_the_same_words():
    chars = [char for char in map(chr, range(sys.maxunicode)) if not unicodedata.is_normalized("NFD", char)]
    parts = [unicodedata.normalize("NFD", char) for char in chars]
    partly = [unicodedata.normalize("NFC", each[:-1]) + each[-1] for each in parts]
    expected = list(map(WORDS.text, parts))
    for texts in (chars, parts, partly):
        assert rewritten_texts(texts, WORDS) == expected
        assert list(map(unaccented, texts)) == list(map(unaccented, parts))


def test_the_table_has_the_class_of_every_character():
    assert (characters.character_classes() & CLASS_MASK).tolist() == list(
        map(class_of, range(CLASSIFIED_MAX))
    )


def test_marks_that_may_compose_are_rewritten_like_single_texts():
    random = Random(3)
    chars = "aq<' é\u0436\u0438\u0921\u0928\u0929\u095c\u093c\u094d"
    chars += "\u0301\u0306\u0323\u0338\u200d\u0dd9\u0dcf\u0dca"
    texts = ["".join(random.choices(chars, k=random.randint(2, 4))) for _ in range(5_000)]
    assert rewritten_texts(texts, WORDS) == list(map(WORDS.text, texts))


def test_an_unusual_word_sends_only_itself_to_python(monkeypatch):
    how, words, seen = Reading(True, True, "english", compounds=True), table.WordTable(), []
    usual, long = "It's an up-to-date text बड\u093cी ज\u093c्यादा", "3fa9c1" * 100
    rewritten_texts([usual], how, words)
    for name in ("visible", "_analysis"):
        real = getattr(table, name)
        monkeypatch.setattr(
            table, name, lambda text, *more, real=real: seen.append(text) or real(text, *more)
        )
    texts = [usual, f"{usual} cafe\u0301 {usual} {long}"]
    assert rewritten_texts(texts, how, words) == list(map(how.text, texts))
    assert sorted(seen) == [long, "cafe\u0301", "café"]


@pytest.mark.long
@pytest.mark.parametrize("how", [WORDS, Reading(True, True), Reading(True, compounds=True)], ids=str)
def test_text_outside_nfc_is_split_as_python_splits_it(how):
    random = Random(4)
    chars = (
        "aa1.,-'=¨  \n東カ・\u3099\u1112\u1161\u11ab\u0301\u0323\u0338\u0387\u1fef\u200d\uf900\u2000\u095c"
    )
    texts = ["".join(random.choices(chars, k=random.randrange(9))) for _ in range(3_000)]
    assert rewritten_texts(texts, how) == list(map(how.text, texts))


@pytest.mark.parametrize(("words_max", "size_bytes_max"), [(4, 4_096), (256, 64)])
def test_words_that_do_not_fit_the_table_are_still_rewritten(words_max, size_bytes_max, monkeypatch):
    monkeypatch.setattr(table, "WORDS_MAX", words_max)
    monkeypatch.setattr(table, "WORD_BYTES_MAX", size_bytes_max)
    monkeypatch.setattr(table, "ANALYSIS_BYTES_MAX", size_bytes_max)
    random, how, words = Random(2), Reading(True, True, "french"), table.WordTable()
    for _ in range(50):
        texts = [text_of(random, 5), "é" * 200, "Ⱥ" * 80 + "é", text_of(random, 9)][random.randrange(4) :]
        assert rewritten_texts(texts, how, words) == list(map(how.text, texts))
        rewritten_texts(["a"], how, words)
        assert words.number_stop <= words_max + 1


class OneStep(Watch):
    is_spent = False

    def step(self, name, worst_s):
        if self.is_spent:
            raise OutOfTime(name)
        self.is_spent = True


def test_an_interrupted_batch_keeps_the_words_that_it_stemmed(monkeypatch):
    monkeypatch.setattr(table, "WORDS_PER_STEP", 1)
    how, words = Reading(True, False, "english"), table.WordTable()
    with pytest.raises(OutOfTime), OneStep():
        rewritten_texts(["bikes cars"], how, words)
    with OneStep():
        assert rewritten_texts(["bikes cars"], how, words) == [" bike car "]


def engine_with(*typed):
    engine = Engine()
    engine.subscribe_many({"id": one, "expr": search(one, ["t"], "english", syntax="full")} for one in typed)
    engine.rebuild()
    return engine


def test_a_text_is_split_once_and_its_words_serve_every_thread(monkeypatch):
    typed, event = ["bikes", "bik*", '"red bik*"', "bikes -6"], {"t": "Two red bikes, 6.1 kg"}
    engine_with(*typed).match(event)
    engine, calls, call = engine_with(*typed), [], table._number_words.call
    monkeypatch.setattr(table._number_words, "call", lambda *given: calls.append(1) or call(*given))
    monkeypatch.setattr(table.WordTable, "analyse", None)
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(engine.match, event).result() == typed
    assert len(calls) == 1


def test_engines_in_threads_stay_right_while_they_clear_each_others_words(monkeypatch):
    def wrong_count(letter):
        engine = engine_with(f"{letter}yes", f"{letter}no")
        events = ({"t": f"{at}{letter} {letter}yes {at} and so on"} for at in range(100))
        return sum(engine.match(event) != [f"{letter}yes"] for event in events)

    monkeypatch.setattr(table, "ANALYSIS_BYTES_MAX", 200)
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(wrong_count, "abc")) == [0, 0, 0]


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_fork_matches_though_the_parent_held_the_table():
    engine = engine_with("bikes")
    engine.match({"t": "a bike"})
    with table.WORD_TABLE.lock:
        if not (pid := os.fork()):
            is_right = False
            try:
                is_right = not table.WORD_TABLE.lock.locked() and engine.match({"t": "bike"}) == ["bikes"]
            finally:
                os._exit(not is_right)
    assert os.waitpid(pid, 0)[1] == 0
