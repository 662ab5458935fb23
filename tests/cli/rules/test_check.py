"""`check`, `manual`, and warnings and previews through the commands and both clients."""

import asyncio
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from pubsub_cluster import (
    AsyncClient,
    Cluster,
    EventError,
    Limits,
    SubscriptionWarning,
)
from tests.support.commands import run


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, interpreted: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "none"))
    Path("events.csv").write_text("city,price\nBerlin,120\nParis,80\n")
    Path("rules.txt").write_text("price > 100\nprice > 2 AND price < 1\n")


def test_check_needs_no_cluster(files: None) -> None:
    assert "Matches 1 of 2 events (50%)" in run("check", "price > 100", "--events", "events.csv").stdout
    result = run("check", "rules.txt", "--events", "events.csv", "--json", "--strict")
    assert [json.loads(line)["match_count"] for line in result.stdout.splitlines()] == [1, 0]
    assert result.exit_code == 1
    for arguments in (["price >"], ["rulez.txt"], ["a = 1", "--events", "missing.csv"]):
        assert run("check", *arguments).exit_code == 1


@pytest.mark.parametrize(
    "command", ["check rules.txt", "load --dry-run rules.txt", "match --rules rules.txt events.csv"]
)
def test_warnings_name_the_line(files: None, command: str) -> None:
    result = run(*command.split())
    assert result.exit_code == 0
    assert result.stderr.count("Warning: rules.txt:2: no single value of `price`") == 1


def test_manual_lists_and_prints_pages() -> None:
    assert "BETWEEN" in run("manual", "rules").stdout
    assert "docs/guides/rule-sets.md" in run("manual").stdout
    assert run("manual", "../README").exit_code == 1
    assert run("manual", "queues").stdout == run("manual", "guides/queues").stdout
    assert all(run("manual", Path(page).stem).exit_code == 0 for page in run("manual").stdout.split())


@pytest.mark.cluster
def test_check_and_preview_use_a_running_cluster(tmp_data_dir: Path) -> None:
    async def match_rate() -> float | None:
        async with AsyncClient(tmp_data_dir) as other:
            return (await other.preview("n < 5")).match_rate

    limits = Limits(events_per_batch_max=10)
    with (
        Cluster(data_dir=tmp_data_dir, shards=1, replicas=1, pin=False, limits=limits) as cluster,
        cluster.client() as client,
    ):
        assert not client.subscribe("n < 5", valid_until=datetime(2100, 1, 1, tzinfo=UTC)).warnings
        for _ in range(2):  # the repetition is answered from the reply cache
            assert (
                client.publish(({"n": n} for n in range(20)), batch_id="b").counts.tolist()
                == [1] * 5 + [0] * 15
            )
        assert client.preview("n < 5").match_rate == asyncio.run(match_rate()) == 0.25
        assert client.preview("n < 5", {"n": 1}).match_rate == 1
        assert "Matches 5 of 20" in run("check", "n < 5", "--data", tmp_data_dir).stdout
        with pytest.warns(SubscriptionWarning, match="contradiction"):
            client.subscribe("n > 2 AND n < 1")
        assert "1970" in run("subscribe", "n = 1", "--valid-until", 1893456000, "--data", tmp_data_dir).stderr
        refusal = run("schema", "add-attribute", "ts", "--domain", "timestamp", "--data", tmp_data_dir)
        assert "pubsub-cluster list >" in refusal.stderr
        bad = [{"n" * 2_000: 1}]
        for publish in (
            lambda **how: client.publish(bad, **how),
            lambda **how: list(client.publish_stream([bad], **how)),
            lambda **how: list(client.publish_stream([bad], in_flight=8, **how)),
            lambda **how: client.publish_soon(bad).result(**how),
        ):
            publish(strict=False)
            with pytest.raises(EventError):
                publish()
        events = [{"n": 1}, {"s": "x" * limits.batch_size_bytes_max}, {"n": 1}]
        assert list(client.publish(iter(events), strict=False).refused) == [1]


@pytest.mark.usefixtures("files")
def test_the_warning_about_speed_does_not_fail_a_strict_check() -> None:
    result = run("check", "status != 'ok'", "--strict")
    assert (result.exit_code, "[unindexed]" in result.stderr) == (0, True)
    assert run("check", "n > 2 AND n < 1", "--strict").exit_code == 1
