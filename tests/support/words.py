"""Random texts that are hard to split into words."""

import numpy as np

from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings import search
from pubsub_cluster.workers.strings.words.search import WordSearch

PIECES = [
    *"aeE  .+=*?éßİȺ東京。カガ서울ไมุ่😀",
    *"\u00ad\u200b\u200d\ufe0f\u20e3\U000e0100\U000f0000\0\n",
    *"\u0301\u0316\u0338\u3099\uff76\uff9e\uff45\uff0a\u1109\u1165\u11af\u09c7\u09be\u212b",
    *"'`\u2019,1٢™²\u02bb",
    *[" l'é", "2.5", "1,"],
    *[" bike", " Bikes ", " meublée ", " meuble ", " sécurité ", " securite "],
]


def text_of(random, pieces_max):
    return "".join(random.choices(PIECES, k=random.randint(0, pieces_max)))


def compounds_of(random, pieces_max):
    pieces = [*PIECES, *"-\u2011・・\uff65\u00b7カ\uff76a1" * 3, "Wi-Fi", "-x-"]
    return "".join(random.choices(pieces, k=random.randint(0, pieces_max)))


def rows_of(texts):
    """Return texts of one attribute for a search, each in an event of its own."""
    offset, data = encode_texts(texts)
    columns = np.arange(len(texts), dtype=np.int32), np.zeros(len(texts), np.int32), offset[:-1], offset[1:]
    return TextRows(*map(frozen, columns), np.frombuffer(data, np.uint8))


def watch_readings(monkeypatch, see):
    """Call `see` with the rows of all texts that a search splits into words or removes accents from."""
    read, unaccented = WordSearch._read, search.unaccented_rows
    monkeypatch.setattr(WordSearch, "_read", lambda own, rows, *more: see(rows) or read(own, rows, *more))
    monkeypatch.setattr(search, "unaccented_rows", lambda rows: see(rows) or unaccented(rows))
