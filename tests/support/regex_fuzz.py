"""Seeded random regular expressions, on texts that nearly match, through the kernel and through RE2.

`make fuzz` runs this file with bounds checks on; tests/workers/kernels/test_regex.py runs a few seeds.
"""

import argparse
import random
import time
from collections import Counter

import numpy as np
import re2

from pubsub_cluster.language.strings.match import re2_options
from pubsub_cluster.workers.kernels._jit import FixedSignature, kernel
from pubsub_cluster.workers.kernels.strings.like import HOLDS, UNDECIDED
from pubsub_cluster.workers.kernels.strings.regex import NO_PROGRAM, confirm_regex, read_text
from pubsub_cluster.workers.strings.regexes.programs import Programs

CHARACTERS = "aaaabbbABkKsSzZ019_ -.,+^[]{}\\`@\n\n\t\v\f\r\0\x7f\x80é€😀"
FOLDING_TO_ASCII = "\u017f\u212a"
LITERALS = r"""a a a b b A B k s 0 _ - { } ] , \. \- \[ \\ \^ \n \t \v \f \r \a \x41 \x{62} \x00 \x7f
. . . \d \D \s \S \w \W"""
MEMBERS = r"""a b A k s 0 _ - ^ [ . + a-c A-Z Z-a +-- @-[ \x00-\x1f \x41-\x43 \t-\r \] \\ \- \n \d \D \s \S \w
\W [:alnum:] [:alpha:] [:ascii:] [:blank:] [:cntrl:] [:digit:] [:graph:] [:lower:] [:print:] [:punct:]
[:space:] [:upper:] [:word:] [:xdigit:]"""
LEFT_TO_RE2 = r"é \pL \p{Greek} \PN \101 \C \x80 \x{212a} [é] [\x7f-\xff] [[:^alpha:]] [\x{62}] [\101] \B"
EMPTY = r"^ ^ $ $ \b \b \A \z (?i) (?-i) (?s) (?-s) (?U) (?m) (?m) (?-m) (?im-s) \Q\E"
WORDS = {"ab": "ab", "aB": "aB", r"\Qa.\E": "a.", "{,2}": "{,2}", "{01}": "{01}", "ab" * 33: "ab" * 33}
OPENINGS = "( (?: (?: (?: (?i: (?-i: (?s: (?m: (?P<name> (?<other>"
BOUNDS = [(0, None), (1, None), (0, 1)] * 4 + [(0, 0), (1, 1), (2, 2), (2, None), (0, 2), (1, 3), (0, 30)]
BOUNDS += [(3, 62), (0, 62), (0, 63), (0, 64), (1, 65), (0, 130), (63, 63), (64, 64), (70, None), (127, 129)]
SIGNS = {(0, None): "*", (1, None): "+", (0, 1): "?"}
SAMPLE_LENGTH_MAX = 600


def _answer(data, regexes, place):
    regexes.code[place] = 0  # without its debt, a slow program goes on answering
    return confirm_regex(regexes, place, read_text((data, 0, len(data)), regexes))[0]


_kernel_answer = FixedSignature(kernel(_answer))


def compiled(pattern, ignore_case):
    """Return the search of RE2, or None if it refuses the pattern."""
    try:
        return re2.compile(pattern.encode(), re2_options(ignore_case)).search
    except re2.error:
        return None


def compare(pattern, ignore_case, texts):
    """Assert that the kernel agrees with RE2 wherever it decides; count its answers."""
    answers, programs = Counter(), Programs()
    search = compiled(pattern, ignore_case)
    if search is None or (place := programs.add((pattern, ignore_case))) == NO_PROGRAM:
        return answers
    for text in texts:
        encoded = text.encode()
        answer = _kernel_answer.call(np.frombuffer(encoded, np.uint8), programs.arrays, place)
        is_found = search(encoded) is not None
        assert answer == UNDECIDED or (answer == HOLDS) == is_found, (pattern, ignore_case, text, is_found)
        answers[int(answer)] += 1
    return answers


def random_atom(rng):
    """Return a piece of a pattern, and texts that it matches."""
    kind = rng.random()
    if kind < 0.15:
        return rng.choice(EMPTY.split()), [""] * 4 + ["\n"]
    if kind < 0.25:
        word = rng.choice(list(WORDS))
        return word, [WORDS[word]]
    if kind < 0.26:
        atom = rng.choice(LEFT_TO_RE2.split())
    elif kind < 0.5:
        members = "".join(rng.choices(MEMBERS.split(), k=rng.randint(1, 3)))
        atom = f"[{rng.choice(('', '', '^', '^', ']', '^]'))}{members}]"
    else:
        atom = rng.choice(LITERALS.split())
    search = compiled(f"^{atom}$", False)
    return atom, [one for one in CHARACTERS if search and search(one.encode())] or ["a"]


def random_pattern(rng, depth=0):
    """Return a pattern, which RE2 may refuse, and a function that makes texts which mostly match it."""
    pattern, parts = "", []
    for _ in range(rng.randrange(depth == 0, 6 - depth)):
        if depth < 3 and rng.random() < 0.25:
            branches = [random_pattern(rng, depth + 1) for _ in range(rng.randint(1, 3))]
            pattern += f"{rng.choice(OPENINGS.split())}{'|'.join(text for text, _ in branches)})"
            makers = [make for _, make in branches]
        else:
            atom, texts = random_atom(rng)
            pattern, makers = pattern + atom, [lambda text=text: text for text in texts]
        least, most = bounds = rng.choice(BOUNDS) if rng.random() < 0.35 else (1, 1)
        if bounds != (1, 1) or rng.random() < 0.02:
            counted = f"{{{least}}}" if least == most else f"{{{least},{'' if most is None else most}}}"
            pattern += SIGNS.get(bounds, counted) + rng.choice(("", "", "", "?"))
        most = least + rng.choice((2, 70)) if most is None else most
        near = [max(least - 1, 0), most + 1] if bounds != (1, 1) else []
        parts.append((makers, [least, most, rng.randint(least, most)] * 2 + near))

    def make():
        text = ""
        for makers, counts in parts:
            for _ in range(rng.choice(counts)):
                if len(text) < SAMPLE_LENGTH_MAX >> depth:
                    text += rng.choice(makers)()
        return text

    return pattern, make


def near_texts(rng, sample):
    """Yield a text, small changes of it, and copies that start or end beside a multiple of 64."""
    at, other = rng.randint(0, len(sample)), rng.choice(CHARACTERS)
    yield from (sample, sample.swapcase(), sample[:at], sample[:at] + sample[at + 1 :])
    yield from (sample[:at] + other + sample[at:], sample[:at] + other + sample[at + 1 :])
    yield sample.replace(rng.choice("ks"), rng.choice(FOLDING_TO_ASCII), 1) + rng.choice(("", "\n"))
    for length in (0, at, len(sample)):
        size = -length % 64 + rng.choice((0, 64, 128)) + rng.randint(-2, 2)
        yield (rng.choice(CHARACTERS) * size + other)[1:] + sample + rng.choice(("", "", other, sample))


def run_seed(seed):
    """Compare one pattern on some texts; return the kernel's answers, counted."""
    rng = random.Random(seed)
    pattern, make = random_pattern(rng)
    shape = rng.choice(("{}", "{}", "^(?:{})$", "^(?:{})$", "(?m)^(?:{})$", r"\b(?:{})\b", "{}|^zz"))
    texts = (text for sample in ["", *(make() for _ in range(7))] for text in near_texts(rng, sample))
    return compare(shape.format(pattern), rng.random() < 0.2, texts)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=2)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="the first seed")
    options = parser.parse_args()
    seed, answers = options.seed, Counter()
    deadline = time.monotonic() + 60 * options.minutes
    while time.monotonic() < deadline:
        try:
            answers += run_seed(seed)
        except Exception as error:
            error.add_note(f"Repeat with: make fuzz SEED={seed}")
            raise
        seed += 1
    decided = answers.total() - answers[UNDECIDED]
    print(
        f"Seeds {options.seed} to {seed - 1}: {decided:,} answers agree with RE2, of which {answers[HOLDS]:,}"
        f" are matches; {answers[UNDECIDED]:,} more tests were left to RE2."
    )


if __name__ == "__main__":
    main()
