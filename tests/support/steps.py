"""Runs work in steps without a poll loop."""


def finished(steps):
    """Return the result of work that waits for nothing."""
    while True:
        try:
            pause = next(steps)
        except StopIteration as end:
            return end.value
        assert not callable(pause) or pause(), "it waits"
