"""The right answers, from the users' forms and without any code of the product."""

from collections import defaultdict
from collections.abc import Container, Iterable

from benchmarks.service.sites import Form, Site
from benchmarks.workloads.marketplace import Event
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer


class Oracle:
    """The current form of each user."""

    def __init__(self, site: Site) -> None:
        self.forms: dict[str, Form] = {}
        self._site = site
        self._by_key: dict[str, dict[str, Form]] = defaultdict(dict)

    def put(self, user: str, form: Form) -> None:
        """Add or replace a user's form."""
        if old := self.forms.get(user):
            del self._by_key[old.key][user]
        self.forms[user] = self._by_key[form.key][user] = form

    def match(self, event: Event) -> list[str]:
        """Return the users to notify."""
        keys = self._site.keys(event)
        return [user for key in keys for user, form in self._by_key[key].items() if form.matches(event, keys)]

    def check(self, event: Event, answer: Iterable[str], ignored: Container[str] = ()) -> None:
        """Raise `WrongAnswer` unless the answer has the right users, each once."""
        found, expected = (
            sorted(user for user in users if user not in ignored) for users in (answer, self.match(event))
        )
        if found != expected:
            raise WrongAnswer(f"{event} matched {found}, expected {expected}")
