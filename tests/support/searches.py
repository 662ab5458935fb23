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


def random_rule(draw, depth=2):
    """Return searches, phrases and other conditions under connectives, in the JSON form."""
    if depth and draw.random() < 0.7:
        operands = [random_rule(draw, depth - 1) for _ in range(2)]
        return draw.choice([{"and": operands}, {"and": operands}, {"or": operands}, {"not": operands[0]}])
    fields, word = draw.sample([*FIELDS, "tags"], draw.randint(1, 3)), draw.choice(WORDS)
    search = {"text": Search(random_search(draw).groups[:2]).text, "fields": fields}
    phrases = {"or": [{"attr": name, "op": "contains words", "value": word} for name in fields]}
    circle = {"point": ["lat", "lon"], "op": "within", "lat": draw.random(), "lon": draw.random()}
    return draw.choice(
        [
            {"dialect": "search", "filter": search},
            {"dialect": "search", "filter": search | {"stemmed": "english"}},
            phrases,
            {"attr": "offers", "op": "any", "where": phrases},
            circle | {"meters": 60_000},
            {"op": ">", "left": {"+": [{"$attr": "lat"}, {"$attr": "lon"}]}, "right": 2 * draw.random()},
            {
                "and": [
                    {"attr": "shop", "op": "=", "value": draw.randrange(50)},
                    {"attr": "text", "op": "matches", "value": f"[a-z]{{{draw.randint(3, 6)}}}"},
                ]
            },
        ]
    )


def random_offer(draw):
    """Return an event for `random_rule`."""
    event = random_listing(draw) | {"tags": random_words(draw, 2), "unread": " ".join(WORDS)}
    event |= {"offers": [random_listing(draw)], "lat": draw.random(), "lon": draw.random()}
    return {name: value for name, value in event.items() if draw.random() < 0.8} | {
        "shop": draw.randrange(50)
    }
