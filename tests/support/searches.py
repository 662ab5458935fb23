"""Random texts for a search box, with their meaning, and listings to try them on."""

from typing import NamedTuple

FIELDS = ["title", "text"]
WORDS = ["bike", "bikes", "road", "red", "racing", "race", "frame", "26", "größe"]


class Search(NamedTuple):
    groups: list  # of lists of (is_excluded, words); one term of each group must hold

    @property
    def text(self):
        return " ".join(map(typed, self.groups))

    def holds(self, listing):
        def occurs(words):
            return any(f" {' '.join(words).lower()} " in f" {listing[name].lower()} " for name in FIELDS)

        return all(any(occurs(words) != is_excluded for is_excluded, words in group) for group in self.groups)


def typed(group):
    terms = [
        (is_excluded, words[0] if len(words) == 1 else f'"{" ".join(words)}"') for is_excluded, words in group
    ]
    return " OR ".join("-" * is_excluded + term for is_excluded, term in terms)


def random_words(draw, count):
    return [draw.choice([word, word.title()]) for word in draw.choices(WORDS, k=count)]


def random_search(draw):
    def term():
        return draw.random() < 0.2, random_words(draw, draw.choice([1, 1, 1, 2, 3]))

    return Search([[term() for _ in range(draw.choice([1, 1, 2, 3]))] for _ in range(draw.randint(1, 5))])


def random_listing(draw):
    return {name: " ".join(random_words(draw, draw.randrange(9))) for name in FIELDS}
