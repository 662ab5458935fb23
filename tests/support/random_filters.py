"""Random patterns, selectors and events, over so few names and values that many pairs match."""

import json

KEYS = ("a", "b", "c")
TEXTS = ("", "x", "X", "xy", "yx", "x?", "x*", "x%", "x_y", "é", "É", "5", "it's", "10.0.0.7", "2001:db8::1")
NUMBERS = (-2, 0, 1, 2.5, 5, 5.0, 300)
SCALARS = (*TEXTS, *NUMBERS, True, False, None, None)
ORDERS = ("<", "<=", ">", ">=")


def random_pattern(rng):
    return json.dumps(_pattern_object(rng, 2))


def _pattern_object(rng, depth, may_branch=True):
    found = {}
    for key in rng.sample(KEYS, rng.choice((1, 1, 2) if depth == 2 else (1, 2, 2, 3))):
        if depth and rng.random() < _object_share(key):
            found[key] = _pattern_object(rng, depth - 1, may_branch)
        else:
            found[key] = [_matcher(rng) for _ in range(rng.randint(1, 3))]
    if may_branch and rng.random() < 0.15:
        found["$or"] = [_pattern_object(rng, depth, False) for _ in range(2)]
    return found


def _object_share(key):
    return 0.9 if key == "b" else 0.1


def _matcher(rng):
    text, side = rng.choice(TEXTS[1:]), rng.choice(("prefix", "suffix"))
    wildcard = rng.choice(("*", "x*", "*x", "*y*", "x?", "x\\*", "x*y", "1*.*7"))
    lo, hi = sorted(rng.sample(sorted(set(NUMBERS)), 2))
    excluded = [text, lo, [lo, hi], rng.sample(TEXTS, 5), {"wildcard": wildcard}, {side: [text, "y"]}]
    return rng.choice(
        [
            *rng.sample(SCALARS, 3),
            {"exists": True},
            *[{"exists": False}] * 2,
            {side: rng.choice((text, {"equals-ignore-case": text}))},
            {"equals-ignore-case": text},
            {"wildcard": wildcard},
            {"cidr": rng.choice(("10.0.0.0/29", "10.0.0.0/30", "2001:db8::/32"))},
            {"numeric": [rng.choice(("=", *ORDERS)), lo]},
            {"numeric": [rng.choice(ORDERS[2:]), lo, rng.choice(ORDERS[:2]), hi]},
            *[{"anything-but": rng.choice([*excluded, {"equals-ignore-case": text}])}] * 2,
        ]
    )


def random_document(rng, depth=2):
    return {key: _value(rng, key, depth) for key in rng.sample(KEYS, rng.choice((1, 2, 2, 3, 3)))}


def _value(rng, key, depth, array_share=0.5):
    if rng.random() < array_share:
        return [_value(rng, key, depth, 0.1) for _ in range(rng.choice((0, 1, 2, 2, 3)))]
    return (
        random_document(rng, depth - 1)
        if depth and rng.random() < _object_share(key)
        else rng.choice(SCALARS)
    )


def random_properties(rng):
    """`n` and `m` are numbers, `s` is a string, `t` a boolean and `v` anything. Each may be null."""
    choices = {"n": NUMBERS, "m": NUMBERS, "s": TEXTS, "t": (True, False), "v": SCALARS}
    return {name: rng.choice((*values, None)) for name, values in choices.items() if rng.random() < 0.85}


def random_selector(rng, depth=3):
    """A selector without the corners in which ActiveMQ is known to differ."""
    if not depth or rng.random() < 0.25:
        return _predicate(rng)
    form = rng.choice(("{} AND {}", "{} or {}", "({} OR {})", "NOT ({} AND {})", "not ({})"))
    return form.format(random_selector(rng, depth - 1), random_selector(rng, depth - 1))


def _predicate(rng):
    number, text, maybe_not = rng.choice("nmv"), rng.choice("ssv"), rng.choice(("", "NOT "))
    one, two = ("'{}'".format(each.replace("'", "''")) for each in rng.sample(TEXTS, 2))
    lo, hi = rng.sample((*NUMBERS, "0x5", "010", "3E2", "1L", ".5"), 2)
    equals, order = rng.choice(("=", "<>")), rng.choice(ORDERS)
    pattern = "".join(rng.choices("xy%%_!*?", k=rng.randint(0, 3)))
    return rng.choice(
        [
            f"{number} {equals} {lo}",
            f"{number} {order} {lo}",
            f"{lo} {order} {number}",
            f"{number} {order} m",
            f"(m IS NOT NULL AND {number} {equals} m)",
            f"{number} {maybe_not}BETWEEN {lo} AND {rng.choice((hi, 'm'))}",
            f"{_term(rng)} {rng.choice((equals, order))} {lo}",
            f"{_term(rng)} {order} {_term(rng)}",
            f"{text} {equals} {one}",
            f"s + 'y' {equals} {one}",
            f"{text} {maybe_not}IN ({one}, {two})",
            f"{text} {maybe_not}LIKE '{pattern}'" + rng.choice(("", " ESCAPE '!'", " ESCAPE '%'")),
            f"{number} IS {maybe_not}NULL",
            f"{maybe_not}{rng.choice('tv')}",
            f"{rng.choice('tv')} {equals} {rng.choice(('TRUE', 'false'))}",
        ]
    )


def _term(rng):
    form = rng.choice(("{} + {}", "{} - {} * 2", "1 - {} * {}", "({} + {}) / 2", "{} % 3 + {}", "-{} + {}"))
    return form.format(rng.choice("nm"), rng.choice(("n", "m", 1, 2.5)))
