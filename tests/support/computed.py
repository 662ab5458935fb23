"""Seeded random nested events, and expressions with every computed predicate."""

from pubsub_cluster.language.syntax.text_lexer import quoted

NUMBERS = [0, 1, 2, 3, -1, -7, 2.5, 0.1, 2.0]
EXTREMES = [2**63 - 1, -(2**63), 2**53 + 1, 1e308, 3e9, 5e-324]
TEXTS = ["", "x", "X y", "x-y z", "xy", "2", "2.5", "-1e0", "Café*", "cafés", "東京都", "10.0.0.1", "a\\b"]
ODD_TEXTS = [" 2 ", "+3", "007", "2x", "1e999", "9223372036854775808", ".5", "-"]
PATTERNS = ["x", "x y", "CAFÉ", "京", "x*", "?y", "*y*z", "é*", "a\\"]
REGEXES = [r"x.y", r"^x\b", r"\d", r"(caf|x).*s?$", r"^-?\d+\.|京", r"(?i)X Y$"]
COMPARISONS = ["=", "!=", "<", "<=", ">", ">="]
PLACES = [
    "WITHIN 200 km OF (1, 2)",
    """INSIDE '{"type": "Polygon", "coordinates": [[[-1, 0], [7, 0], [0, 7]]]}'""",
]


def event(random, is_odd=False, depth=0):
    """An object. An odd one may have what the kernel leaves to Python."""

    def value(depth):
        draw = random.random()
        if draw < 0.25 and depth < 3:
            return event(random, is_odd, depth + 1)
        if draw < 0.5 and depth < 3:
            return [value(depth + 1) for _ in range(random.randrange(4))]
        if is_odd and draw > 0.85:
            return random.choice([*EXTREMES, *ODD_TEXTS, 2**64 + 1])
        return random.choice(random.choice([NUMBERS, NUMBERS, TEXTS, [None, True, False]]))

    keys = ["a", "b", "c"] + (["a.b", "a.z", "b.a.c"] if is_odd and random.random() < 0.3 else [])
    return {key: value(depth) for key in random.sample(keys, len(keys)) if random.random() < 0.8}


def expression(random, depth=0, is_inner=False):
    """An expression in the text form."""
    choice = random.choice

    def path():
        name = choice(["a", "b", "c", "a", "b", "a.b"] + ["@"] * 3 * is_inner)
        return name + choice([""] * 12 + ["[0]", "[1]", "[0].b", "[1][0]"])

    def constant():
        return choice([repr(choice(NUMBERS)), quoted(choice(TEXTS))])

    def term(level=0):
        if level == 0 or random.random() < 0.2:
            return f"({term(level + 1)} {choice('+-*/%')} {term(level + 1)})"
        return choice([path(), path(), f"NUMBER({path()})", repr(choice(NUMBERS * 3 + EXTREMES))])

    draw = random.random() if depth < 4 else 1
    if draw < 0.25:
        return f"{choice(['ANY', 'ANY', 'ALL'])} {path()} ({expression(random, depth + 1, True)})"
    if draw < 0.35:
        return f"NOT ({expression(random, depth + 1, is_inner)})"
    if draw < 0.55:
        return (
            f"({choice([' AND ', ' OR ']).join(expression(random, depth + 1, is_inner) for _ in range(2))})"
        )
    case, negation = choice(["", "", " IGNORE CASE", " IGNORE CASE", " IGNORE ACCENTS"]), choice(["", "NOT "])
    operator = choice(["PREFIX", "SUFFIX", "CONTAINS", "LIKE", "CONTAINS WORDS", "CONTAINS WORDS", "=", "!="])
    return choice(
        [
            f"{path()} {choice(COMPARISONS)} {constant()}",
            f"{path()} {choice(COMPARISONS)} {path()}",
            f"{path()} {negation}IN ({constant()}, {constant()}, {choice(['TRUE', constant()])})",
            f"{path()} {negation}IN ('x', 'XY'){case}",
            f"{path()} IN {choice('[]')}0, 2{choice('[]')}",
            f"{path()} {operator} {quoted(choice(PATTERNS))}{case}",
            f"{path()} {operator} {quoted(choice(PATTERNS))}{case}",
            f"{negation}EXISTS {path()}",
            f"{path()} IS {negation}{choice(['NULL', 'JSON NULL', 'PRESENT', 'OBJECT', 'TRUE'])}",
            f"{term()} {choice(COMPARISONS)} {term(1)}",
            f"NUMBER({path()}) {negation}BETWEEN 1 AND 7",
            f"{choice([path(), f'POINT({path()}, {path()})'])} {choice(PLACES)}",
            f"{path()} MATCHES {quoted(choice(REGEXES))}{case}",
            f"{choice('abc')} {choice(['=', '!='])} {choice('abc')}{case}",
            choice(
                [f"{path()} MATCHES '^x'", f"{path()} IN_NETWORK '10.0.0.0/8'", "ANY ATTRIBUTE PREFIX 'x'"]
            ),
        ]
    )
