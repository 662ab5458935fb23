"""The webhook benchmark's figures, from known rates."""

from benchmarks.webhooks import figures_of


def test_ratios_are_taken_within_a_round():
    figures = figures_of([(100, 80, 80), (200, 100, 90), (400, 240, 120)], 100)
    assert [(one.value, one.spread) for one in figures[2:]] == [(60, "50 to 80"), (90, "50 to 100")]
