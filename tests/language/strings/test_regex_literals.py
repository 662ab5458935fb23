"""The literals of a regular expression, against RE2 itself."""

import itertools
import unicodedata
from random import Random

import pytest
import re2

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.strings.match import compile_matches
from pubsub_cluster.language.strings.regex_literals import (
    START,
    STOP,
    folds_as_in_re2,
    literals_of,
    surely_has_literal,
)
from pubsub_cluster.language.values import fold

ATOMS = [
    *"aabbcAkéÉß.^$]}{,1-",
    *["ab", "bc", r"\b", r"\B", r"\A", r"\z", r"\.", r"\n", r"\d", r"\pL", r"\p{Ll}", r"\x61", r"\x{e9}"],
    *[r"\141", r"\0", r"\Qa|\E", r"\Q\E", "(?i)", "(?m)", "(?-i)", "(?s)", "{01}", "{,1}"],
    *["[ab]", "[^a]", "[a-c]", "[]a]", r"[\]|]", "[[:alpha:]]", "[A-[:alpha:]|]", "[éK]", "[(]", r"[\\a]"],
]
REPEATS = ["", "", "", "", "", "?", "*", "+", "+?", "??", "{2}", "{1,2}", "{0,1}", "{2,}", "{0}", "{1}?"]
GROUPS = ["(", "(?:", "(?i:", "(?m:", "(?P<n>"]


def random_pattern(random, depth=0):
    def item():
        is_group = depth < 2 and random.random() < 0.25
        atom = f"{random.choice(GROUPS)}{random_pattern(random, depth + 1)})" if is_group else None
        return (atom or random.choice(ATOMS)) + random.choice(REPEATS)

    branches = range(random.choice((1, 1, 1, 2, 3)))
    return "|".join("".join(item() for _ in range(random.randint(0, 3))) for _ in branches)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_literals_never_lose_a_match_and_decide_only_when_exact(seed):
    random = Random(seed)
    letters = "aaabbcABk\u212aéÉßẞ.]{}|1\n"
    texts = ["".join(random.choices(letters, k=size)) for size in range(6) for _ in range(1 + 8 * size)]
    filtered = decided = 0
    for _ in range(250):
        pattern, ignore_case = random_pattern(random), random.random() < 0.2
        try:
            holds = compile_matches(pattern, ignore_case)
        except ExpressionError:
            continue
        choices, is_folded, is_decided = literals_of(pattern, ignore_case)
        filtered, decided = filtered + bool(choices), decided + is_decided
        for text in texts if choices else ():
            searched = START + (fold(text) if is_folded else text) + STOP
            is_found = all(any(literal in searched for literal in choice) for choice in choices)
            if is_decided or not is_found:
                assert holds(text) == is_found, (pattern, ignore_case, text)
    assert filtered > 30 and decided > 3


def test_the_quick_test_accepts_only_patterns_with_a_literal():
    random = Random(1)
    usual = [r"\b(one|two)\b", r"(?i)^\S+ took \d{4,} ms"]
    accepted = list(filter(surely_has_literal, (random_pattern(random, 1) for _ in range(5_000))))
    assert len(accepted) > 50 and all(map(surely_has_literal, usual))
    for pattern in accepted + usual:
        if not literals_of(pattern, False).choices:
            with pytest.raises(ExpressionError):
                compile_matches(pattern)
    assert not any(map(surely_has_literal, ["(one|two)?", r"one|\d", "(one|)", "[one]{10}", r"\x{100}*"]))


@pytest.mark.parametrize(
    ("pattern", "choices", "is_decided"),
    [
        (r"(GET|POST) /api/\d+/users", [{"GET /api/", "POST /api/"}, {"/users"}], False),
        (r"\b(one|two)\b", [{"one", "two"}], False),
        (r"foo|bar", [{"foo", "bar"}], True),
        (r"^colou?r$", [{f"{START}color{STOP}", f"{START}colour{STOP}"}], True),
        (r"alpha.*b|gamma.*d", [{"alpha", "gamma"}, {"b", "d"}], False),
        (r"xab+c", [{"xab"}, {"bc"}], False),
        (r"(?i)Ошибка \d+", [{"ошибка "}], False),
        (r"\x41[Bb]\Q.*\E", [{"AB.*", "Ab.*"}], True),
        (r"[0-9]+", [], False),
        (r"foo|\d", [], False),
        (r"(unclosed\Q)", [], False),
    ],
)
def test_literals_of_usual_patterns(pattern, choices, is_decided):
    found = literals_of(pattern, False)
    assert (found.choices, found.is_decided) == (choices, is_decided)


@pytest.mark.long
def test_characters_in_folded_literals_have_no_case_that_only_re2_knows():
    chars = [
        chr(code) for code in range(0x20000) if unicodedata.category(chr(code)) not in ("Cs", "Co", "Lo")
    ]
    usable = [(ord(char), ord(fold(char))) for char in chars if folds_as_in_re2(char)]
    # Where some bit of two folded characters differs, RE2 must not take one for the other.
    for bit, value in itertools.product(range(17), (0, 1)):
        members = "".join(rf"\x{{{code:x}}}" for code, folded in usable if folded >> bit & 1 == value)
        others = "".join(char for char in chars if ord(fold(char)) >> bit & 1 != value)
        assert not re2.findall(f"(?i)[{members}]", others)
