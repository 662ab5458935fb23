"""Result types that only `Engine` returns."""

from typing import Any

from pubsub_cluster.language.lint.findings import Finding, findings_from_json


class Subscribed(dict[str, Any]):
    """A new or replaced subscription. Its keys also read as attributes, like those of `Subscription`."""

    __slots__ = ()

    id: str
    handle: int
    clauses: int
    never: bool

    @property
    def warnings(self) -> tuple[Finding, ...]:
        """Likely mistakes, as in `Subscription`."""
        return findings_from_json(self.get("warnings", ()))

    def __getattr__(self, name: str) -> Any:
        try:
            return self[name]
        except KeyError:
            raise AttributeError(name) from None
