"""Results as text: numbers, tables, nested results and the progress line."""

import pytest
from rich.cells import cell_len
from rich.console import Console

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.cli.cluster import tune
from pubsub_cluster.cli.cluster.status import page
from pubsub_cluster.cli.output import render
from pubsub_cluster.cli.output.progress import Progress


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (1234567, "1,234,567"),
        (True, "yes"),
        (0.12345, "0.123"),
        (1234.5, "1,234"),
        (None, "-"),
        ([1, 2], "1, 2"),
        ([], "none"),
        (float("inf"), "inf"),
        ("an id\x1b[2J\x00\nnext \x9b1A\u202e", r"an id\x1b[2J\x00\nnext \x9b1A\u202e"),
        ("Zürich 東京 🛫", "Zürich 東京 🛫"),
    ],
)
def test_cell_values_are_formatted_by_type(value: object, expected: str) -> None:
    assert render.text(value) == expected


def test_sizes_are_formatted_with_units() -> None:
    assert [render.size(n) for n in (0, 1023, 1024, 3 << 20, 5 << 40)] == [
        "0 B",
        "1023 B",
        "1.0 KiB",
        "3.0 MiB",
        "5.0 TiB",
    ]


def test_table_right_aligns_numbers() -> None:
    assert render.table(("name", "count"), [("a", 5), ("bcdefg", 12_000)], indent="").splitlines() == [
        "name     count",
        "------  ------",
        "a            5",
        "bcdefg  12,000",
    ]


def test_status_page_shows_unknown_fields() -> None:
    found = {
        "pid": 12345,
        "generation": 3,
        "workers": [{"worker": 0, "pid": 12346, "ready": True}],
        "tuner": {"pid": 12347, "building": None},
        "segments": {"slab-1": 1 << 20, "catalogue-1": 1 << 20},
        "something_new": {"deep": {"er": 1000}},
    }
    text = page(found)
    for piece in ("12345", "12346", "12347", "shared memory  2.0 MiB", "something new", "1,000", "slab-1"):
        assert piece in text
    assert "12,34" not in text


def drawn(bar: Progress, after_s: float, width: int = 200) -> str:
    [line] = Console(width=width, height=24).render_lines(bar.render(bar._started_s + after_s, width))
    return "".join(part.text for part in line).rstrip()


def test_user_text_is_neither_markup_nor_control() -> None:
    given, shown = "[red]a[/b] :smile: \x1b[2J\n", r"[red]a[/b] :smile: \x1b[2J\n"
    assert render.table([given], [[given]], "").splitlines() == [shown, "-" * len(shown), shown]
    for total in (None, 2):
        bar = Progress("Loading", total, "rules")
        bar.advance(1, given)
        assert drawn(bar, 1.0).endswith(shown)


@pytest.mark.parametrize("width", [24, 25, 40])
def test_wide_characters_stay_aligned_and_numbers_stay_whole(width: int) -> None:
    lines = render.table(("city", "n"), [("東京" * 20, 10**9), ("Bern", 1)], "", width).splitlines()
    assert {cell_len(line) for line in lines} == {width}
    assert lines[2].endswith("...  1,000,000,000")


def test_progress_line_shows_percentage_rate_and_remark() -> None:
    bar = Progress("Loading", 200, "alerts")
    bar.advance(50, "12 matches")
    line = drawn(bar, 2.0)
    assert line.startswith("  Loading")
    assert " 25 %" in line
    assert line.endswith("50 alerts  25/s  12 matches")
    unknown = Progress("Loading", None, "B")
    unknown.advance(2048)
    assert "2.0 KiB" in drawn(unknown, 1.0)


def test_table_fits_the_width() -> None:
    rows = [(12, "ann and 30 more", "a long sentence " * 8), (7, "bob", "short")]
    text = render.table(("flights", "owners", "alert"), rows, "    ", 60)
    assert max(map(len, text.splitlines())) == 60
    assert "..." in text and "short" in text and "12" in text


def test_table_with_too_many_columns_becomes_blocks_of_lines() -> None:
    headers = [f"a rather long name {n}" for n in range(4)]
    assert render.table(headers, [(1, 2, 3, 4)], width_max=120).count("\n") == 2
    text = render.table(headers, [(1, 2, 3, 4), (5, 6, 7, "long " * 20)], width_max=60)
    assert max(map(len, text.splitlines())) <= 60
    first, second = text.split("\n\n")
    assert first.splitlines()[1] == "  a rather long name 1  2" and second.count("\n") == 3


def test_narrow_terminal_width_is_respected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    assert render.terminal_width() == 60
    assert max(map(len, tune.page(TUNING).splitlines())) <= 60


def test_progress_line_fits_the_width() -> None:
    bar = Progress("Publishing", 336_776, "flights")
    bar.advance(336_776, "9,160,000 matches, generation 12")
    line = drawn(bar, 12.0, 79)
    assert len(line) <= 79
    assert "336,776 flights" in line


def test_progress_is_hidden_in_a_pipe_and_for_short_tasks(capsys: pytest.CaptureFixture[str]) -> None:
    for on_terminal in (False, True):
        with Progress("Loading", 10, "B") as bar:
            bar._shown = on_terminal
            bar.advance(10)
    assert capsys.readouterr().err == ""


def test_count_of_one_uses_the_singular() -> None:
    assert render.counted(1, "match", "matches") == "1 match"
    assert render.counted(0, "match", "matches") == "0 matches"
    assert render.counted(2_000, "line") == "2,000 lines"


TUNING = {
    "generation": 2, "pending": None, "in_use": {"2": 0}, "base_rows": 3, "delta_rows": 1,
    "kernel_us_per_task": 12.5, "partitions_per_shard": {"0": 2, "1": 62}, "something_new": 5,
    "layout": {"generation": 2, "reason": "asked for", "seconds": 0.005, "size_bytes": 2048, "build_ms": 3},
    "history": [{"generation": g, "reason": "asked for", "seconds": 0.5, "subscriptions": 1_000_000,
                 "clusters": 100_000, "size_bytes": 5 << 30} for g in (1, 2)],
}  # fmt: skip


def test_tuning_report_has_labels_and_units_and_fits_the_width() -> None:
    text = tune.page(TUNING)
    for piece in (
        "12.5 us",
        "0.005 s",
        "2.0 KiB",
        "3 ms",
        "0: 2, 1: 62",
        "something new",
        "pending generation",
    ):
        assert piece in text
    assert "_" not in text
    assert max(map(len, text.splitlines())) <= 80
    assert tune.sentence({"generation": 3, **TUNING["layout"], "subscriptions": 1, "clusters": 1}) == (
        "Index rebuilt as generation 2: 1 subscription in 1 clause cluster, 2.0 KiB, built in 0.005 s."
    )


def test_settings_are_shown_under_their_command_line_names() -> None:
    text = tune.page({**TUNING, "settings": {"bm_max": None, "dynamic": True}})
    assert "\n    bm_max   " in text and "bm max" not in text


def test_tuner_decisions_are_shown_with_their_figures() -> None:
    decision = {
        "generation": 4,
        "kind": "table created",
        "attributes": ["price", TENANT_ATTRIBUTE],
        "power": 1_234.0,
        "power_min": 987.5,
        "moved": 1_200,
    }
    text = tune.decision_page([decision])
    for part in ("4", "table created", "price, (tenant)", "1,200", "helps 1,234", "rp_min is 988"):
        assert part in text
    assert "No decision" in tune.decision_page([])
