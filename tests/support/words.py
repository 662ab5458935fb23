"""Random texts that are hard to split into words."""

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
