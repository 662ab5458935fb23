"""Alerts on log lines: a service, an environment, a lowest level, and a text or pattern in the message."""

import fnmatch
import re
from random import Random
from typing import Any, NamedTuple

from benchmarks.service.popularity import rank
from benchmarks.workloads.marketplace import WORDS, Event
from pubsub_cluster import attr

ALERTS_PER_SERVICE, WORD_COUNT = 50, 2_000
LEVELS = ["info", "warn", "error", "fatal"]
ENVIRONMENTS = ["production"] * 4 + ["staging"]
TEXTS = {  # with their shares in percent
    ("contains", "{0}"): 40,
    ("ignoring case", "{0}"): 20,
    ("contains", "{0} {1}"): 15,
    ("like", "*{0}*{1}*"): 15,
    ("matches", r"status=5\d\d .*{0}"): 5,
    ("matches", r"\b({0}|{1})\b.* took \d{{4,}} ms"): 5,
}
_TEXTS = [text for text, share in TEXTS.items() for _ in range(share)]


class LogAlert(NamedTuple):
    """One alert. `key` is its service, and `words` are what its text was made from."""

    key: str
    environment: str
    levels: list[str]
    operator: str
    text: str
    words: tuple[str, str]

    def expression(self) -> Any:
        """Return the rule to subscribe."""
        if self.operator == "ignoring case":
            message = attr("message").contains(self.text, ignore_case=True)
        else:
            message = getattr(attr("message"), self.operator)(self.text)
        source = (attr("service") == self.key) & (attr("env") == self.environment)
        return source & attr("level").is_in(self.levels) & message

    def matches(self, event: Event, _keys: set[str], /) -> bool:
        """Decide in plain Python for a line of its service."""
        if event["env"] != self.environment or event["level"] not in self.levels:
            return False
        message: str = event["message"]
        if self.operator == "matches":
            return re.search(self.text, message) is not None
        if self.operator == "like":
            return fnmatch.fnmatchcase(message, self.text)
        return self.text in (message if self.operator == "contains" else message.lower())

    def wanted(self) -> Event:
        """Return the fields that make a line match."""
        message = f"status=503 {' '.join(self.words)} took 1000 ms"
        return {"service": self.key, "env": self.environment, "level": self.levels[0], "message": message}


def alert(rng: Random, size: int) -> LogAlert:
    """Draw one of `size` alerts."""
    (operator, template), words = rng.choice(_TEXTS), (_word(rng), _word(rng))
    source = _service(rng, size), rng.choice(ENVIRONMENTS)
    return LogAlert(*source, LEVELS[rng.randrange(3) :], operator, template.format(*words), words)


def line(rng: Random, size: int) -> Event:
    """Draw a log line."""
    status, prose = rng.choice((200, 200, 200, 404, 503)), " ".join(_word(rng) for _ in range(16))
    return {
        "service": _service(rng, size),
        "env": rng.choice(ENVIRONMENTS),
        "level": rng.choices(LEVELS, (50, 30, 19, 1))[0],
        "host": f"node-{rng.randrange(500)}",
        "trace": f"{rng.getrandbits(128):032x}",
        "message": f"status={status} {prose.capitalize()} took {rank(rng, 5_000)} ms",
    }


def _service(rng: Random, size: int) -> str:
    return f"svc-{rank(rng, size // ALERTS_PER_SERVICE)}"


def _word(rng: Random) -> str:
    return WORDS[rank(rng, WORD_COUNT)]
