"""Random searches in the full syntax, as far as Lucene's query parser gives it the same meaning."""

FIELDS = ["title", "text"]
WORDS = ["sun", "sunny", "wind", "window", "power", "énergie", "ветер", "ветка", "ήλιο", "شمس", "हवा", "42"]


def random_article(draw):
    return {
        name: "".join(
            draw.choice([word, word.title()]) + draw.choice([" ", " ", ", ", ". "])
            for word in draw.choices(WORDS, k=draw.randrange(size))
        )
        for name, size in zip(FIELDS, (4, 10), strict=True)
    }


def random_query(draw, depth=3):
    """Return a text, and the same for Lucene, which needs both orders of words that are near."""
    field = draw.choice(["", "", "", "", "title:", "text:"])
    if depth == 0 or draw.random() < 0.3:
        (one, other), distance = draw.sample(WORDS, 2), draw.randint(1, 4)
        near = f'{field}"{one} {other}"~{distance}'
        if draw.random() < 0.25:
            return near, f'({near} OR {field}"{other} {one}"~{distance})'
        terms = [one, f"{one}^2", f"{one[: draw.randint(1, 5)]}*", f'"{one} {other}"']
        return (field + draw.choice(terms),) * 2
    joints = draw.choice([[" OR ", " || "], [" ", " +", " AND ", " && ", " NOT ", " AND NOT ", " -", " !"]])
    ours, theirs = random_query(draw, depth - 1)
    for joint in draw.choices(joints, k=draw.randint(1, 2)):
        more = random_query(draw, depth - 1)
        ours, theirs = ours + joint + more[0], theirs + joint + more[1]
    return f"{field}({ours})", f"{field}({theirs})"
