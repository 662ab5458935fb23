"""The webhook benchmark's figures, from known rates."""

from benchmarks.notifications.webhooks import summarise


def test_ratios_are_taken_within_a_round():
    figures = summarise(
        {"bare loop": [100, 200, 400], "webhook": [80, 100, 240], "beside": [80, 90, 120]}, 100
    ).figures()
    assert [(one.value, one.spread) for one in figures[2:]] == [(60, "50 to 80"), (90, "50 to 100")]
