"""Random typed DataFrames, and rules on them in text that Spark SQL reads too."""

import random
from datetime import datetime, timedelta

# Around both clock changes of Berlin and New York, where a wall time is skipped or repeated.
BASES = [datetime(2011, 3, 27), datetime(2011, 10, 30), datetime(2011, 3, 13), datetime(2011, 11, 6)]
TIME_COLUMNS = ["placed", "shipped", "local", "day", "due", "item.seen"]
COMPARISONS = ["=", "!=", "<", "<=", ">", ">="]
COLUMNS = (
    "event_id INT, placed TIMESTAMP, shipped TIMESTAMP, local TIMESTAMP_NTZ, day DATE, due DATE, "
    "price DECIMAL(10,2), Quantity INT, country CHAR(4), note STRING, other STRING, gift BOOLEAN, "
    "item STRUCT<seen: TIMESTAMP, Size: INT>"
)
PRICES, TEXTS = ["0.10", "1.65", "2.55", "19.80"], ["UK", "UK ", "U", "de", "DEU", ""]


class TypedFrames:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.base = BASES[seed % len(BASES)]

    def time(self):
        return self.base + timedelta(minutes=30 * self.random.choice([*range(-4, 9), 48, 50, -48]))

    def time_text(self):
        return self.time().isoformat(self.random.choice("T "))

    def row(self, number):
        choice = self.random.choice
        fraction = choice(["", "", ".5"])
        cells = [
            f"TIMESTAMP '{self.time()}Z'",
            f"TIMESTAMP '{self.time()}{fraction}Z'",
            f"TIMESTAMP_NTZ '{self.time()}'",
            f"DATE '{self.time().date()}'",
            f"DATE '{self.time().date()}'",
            choice(PRICES),
            str(choice([1, 3, 6, 12])),
            repr(choice(TEXTS)),
            repr(choice([*TEXTS, self.time_text(), self.time_text()])),
            repr(choice([*TEXTS, self.time_text(), self.time_text()])),
            choice(["true", "false"]),
            f"named_struct('seen', TIMESTAMP '{self.time()}Z', 'Size', {choice([1, 2])})",
        ]
        return f"({number}, {', '.join('NULL' if self.random.random() < 0.1 else one for one in cells)})"

    def time_constant(self, column):
        moment, choice = self.time(), self.random.choice
        spellings = [
            f"'{self.time_text()}'",
            f"'{moment:%Y-%m-%d %H:%M}'",
            f"'{moment.date()}'",
            f"'{moment.year}-{moment.month}-{moment.day}'",
        ]
        if column != "local":  # Spark drops the offset of a string here, and we do not
            spellings += [f"'{moment.isoformat()}Z'", f"'{moment}+02:00'", f"DATE '{moment.date()}'"]
        return choice(spellings)

    def cased(self, name):
        return self.random.choice([name] * 4 + [name.upper(), name.lower()])

    def test_of(self, column, constant):
        name, form = self.cased(column), self.random.random()
        if form < 0.7:
            return f"{name} {self.random.choice(COMPARISONS)} {constant()}"
        if form < 0.85 and column != "country":  # Spark 4 pads a constant for CHAR, except in BETWEEN
            return f"{name} BETWEEN {constant()} AND {constant()}"
        return f"{name} {self.random.choice(['IN', 'NOT IN'])} ({constant()}, {constant()})"

    def predicate(self):
        choice, sign, column = (
            self.random.choice,
            self.random.choice(COMPARISONS),
            self.random.choice(TIME_COLUMNS),
        )
        first, second = self.random.sample(TIME_COLUMNS, 2)
        return choice(
            [
                lambda: self.test_of(column, lambda: self.time_constant(column)),
                lambda: self.test_of(column, lambda: self.time_constant(column)),
                lambda: f"{choice(['placed', 'day'])} {sign} TIMESTAMP '{self.time()}'",
                lambda: f"{self.cased(first)} {sign} {self.cased(second)}",
                lambda: f"price * {self.cased('Quantity')} {sign} {choice(['19.80', '0.30', '15.30'])}",
                lambda: self.test_of("price", lambda: choice(PRICES)),
                lambda: self.test_of("item.Size", lambda: choice("123")),
                lambda: self.test_of("country", lambda: repr(choice(TEXTS))),
                lambda: self.test_of("note", lambda: repr(choice([*TEXTS, self.time_text()]))),
                lambda: f"note {sign} {choice(['other', 'country'])}",
                lambda: choice(["gift", "gift = false", "gift != true", f"{self.cased(column)} IS NULL"]),
            ]
        )()

    def rule(self):
        parts = [self.predicate() for _ in range(self.random.choice([1, 1, 2, 3]))]
        return self.random.choice([" AND ", " OR "]).join(parts)

    def date_arithmetic(self):
        return [f"day + {days} {sign} due" for days in (0, 1) for sign in COMPARISONS]
