"""Runs the test vectors of retained events."""

from pathlib import Path
from typing import Any

from pubsub_cluster.base.errors import PubSubError
from tests.support.vectors import decoded, load_vectors

VECTORS = load_vectors(Path(__file__).parents[1] / "vectors" / "retained.json")


def run_retained(vector: dict[str, Any], matcher: Any) -> None:
    """Run a vector of retained events; a matcher's methods are those of `Naive` above."""
    for number, step in enumerate(vector["steps"]):
        where = f"{vector['id']}, step {number}"
        if step["op"] == "publish":
            found = matcher.publish(decoded(step["events"]), step["at"], step.get("valid_until"))
            assert ["error" if isinstance(one, Exception) else one for one in found] == step["expect"], where
            continue
        try:
            result = getattr(matcher, step["op"])(step)
        except PubSubError as error:
            assert step.get("expect") == "error", f"{where}: {error}"
        else:
            assert result == step.get("expect"), where
