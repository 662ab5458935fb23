"""Makes stored rules that only an earlier release would have accepted."""

import contextlib
from collections.abc import Iterator

import pytest

from pubsub_cluster.language.lint.linter import Linter


@contextlib.contextmanager
def accepting_mistakes() -> Iterator[None]:
    """Let this process accept every valid rule."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Linter, "check", lambda *_, **__: ())
        yield
