"""The kernels for words, accents and stems against their Python forms."""

import sys
import unicodedata
from random import Random

import numpy as np
import pytest

from pubsub_cluster.base.deadline import OutOfTime, Watch
from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.words import CLASSIFIED_MAX, class_of
from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.kernels.strings.words import CLASS_MASK
from pubsub_cluster.workers.strings import word_table, words
from pubsub_cluster.workers.strings.words import rewritten
from tests.support.words import compounds_of, text_of

WORDS = Reading(by_words=True)


def rewritten_texts(texts, how):
    offset, data = encode_texts(texts)
    zeros = frozen(np.zeros(len(texts), np.int32))
    rows = TextRows(zeros, zeros, frozen(offset[:-1]), frozen(offset[1:]), np.frombuffer(data, np.uint8))
    rows = rewritten(rows, how)
    return [
        rows.data[start:stop].tobytes().decode() for start, stop in zip(rows.start, rows.stop, strict=True)
    ]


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
    ],
    ids=str,
)
def test_batches_are_rewritten_like_single_texts(how):
    random = Random(1)
    texts = [(compounds_of if how.compounds else text_of)(random, 7) for _ in range(3_000)]
    assert rewritten_texts(texts, how) == list(map(how.text, texts))


@pytest.mark.heavy
def test_every_canonical_variant_has_the_same_words():
    chars = [char for char in map(chr, range(sys.maxunicode)) if not unicodedata.is_normalized("NFD", char)]
    parts = [unicodedata.normalize("NFD", char) for char in chars]
    partly = [unicodedata.normalize("NFC", each[:-1]) + each[-1] for each in parts]
    expected = list(map(WORDS.text, parts))
    for texts in (chars, parts, partly):
        assert rewritten_texts(texts, WORDS) == expected
        assert list(map(unaccented, texts)) == list(map(unaccented, parts))


def test_the_table_has_the_class_of_every_character():
    assert (words.character_classes() & CLASS_MASK).tolist() == list(map(class_of, range(CLASSIFIED_MAX)))


def test_marks_that_may_compose_are_rewritten_like_single_texts():
    random = Random(3)
    chars = "aq<' é\u0436\u0438\u0921\u0928\u0929\u095c\u093c\u094d"
    chars += "\u0301\u0306\u0323\u0338\u200d\u0dd9\u0dcf\u0dca"
    texts = ["".join(random.choices(chars, k=random.randint(2, 4))) for _ in range(5_000)]
    assert rewritten_texts(texts, WORDS) == list(map(WORDS.text, texts))


def test_hindi_with_a_dot_below_stays_in_the_kernel(monkeypatch):
    monkeypatch.setattr(words, "spaced_words", lambda text, **_: "left to Python")
    text = "बड\u093cी ज\u093c्यादा"
    assert rewritten_texts([text], WORDS) == [f" {text} "]


@pytest.mark.parametrize(("words_max", "size_bytes_max"), [(4, 4_096), (256, 64)])
def test_words_that_do_not_fit_the_table_are_still_rewritten(words_max, size_bytes_max, monkeypatch):
    monkeypatch.setattr(word_table, "WORDS_MAX", words_max)
    monkeypatch.setattr(word_table, "SIZE_BYTES_MAX", size_bytes_max)
    monkeypatch.setattr(words, "WORD_TABLE", type(word_table.WORD_TABLE)())
    random, how = Random(2), Reading(True, True, "french")
    for _ in range(50):
        texts = [text_of(random, 5), "é" * 200, "Ⱥ" * 80 + "é", text_of(random, 9)][random.randrange(4) :]
        assert rewritten_texts(texts, how) == list(map(how.text, texts))


class OneStep(Watch):
    is_spent = False

    def step(self, name, worst_s):
        if self.is_spent:
            raise OutOfTime(name)
        self.is_spent = True


def test_an_interrupted_batch_keeps_the_words_that_it_stemmed(monkeypatch):
    monkeypatch.setattr(words, "WORD_TABLE", type(word_table.WORD_TABLE)())
    how = Reading(True, False, "english")
    with pytest.raises(OutOfTime), OneStep():
        rewritten_texts(["bikes cars"], how)
    with OneStep():
        assert rewritten_texts(["bikes cars"], how) == [" bike car "]
