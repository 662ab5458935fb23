"""A local command on little data starts its JVM with other options, unless the user has chosen some."""

import os
from pathlib import Path

import pytest

pytest.importorskip("pyspark")

from pubsub_cluster.pipeline.spark import session, small_jobs


@pytest.mark.parametrize(
    ("inputs", "settings", "variables", "is_quick"),
    [
        (["half", "tiny"], {}, {}, True),
        (["tiny"], {"spark.driver.memory": "2g"}, {}, True),
        (["half", "half", "tiny"], {}, {}, False),
        (["tiny", "s3a://lake/events"], {}, {}, False),
        (["tiny", "a_table"], {}, {}, False),
        ([], {}, {}, False),
        (["tiny"], {"spark.driver.extraJavaOptions": "-Xss4m"}, {}, False),
        (["tiny"], {}, {"JAVA_TOOL_OPTIONS": "-XX:+UseG1GC"}, False),
        (["tiny"], {}, {"SPARK_CONF_DIR": "."}, False),
    ],
)
def test_only_known_small_inputs_get_a_quick_start(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    inputs: list[str],
    settings: dict[str, str],
    variables: dict[str, str],
    is_quick: bool,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("half/day=1").mkdir(parents=True)
    Path("half/day=1/events").write_bytes(bytes(small_jobs.SMALL_BYTES_MAX // 2))
    Path("tiny").write_text("{}")
    Path("spark-defaults.conf").write_text("spark.driver.defaultJavaOptions -XX:+UseG1GC\n")
    given: dict[str, str] = {}
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", variables)
        patch.setattr(session.SparkSession, "getActiveSession", lambda: None)
        patch.setattr(session, "local_session", lambda cores, **options: given.update(options))
        session.get_session(None, settings, inputs)
    assert (small_jobs.QUICK_START in given.get(session.JAVA_SETTING, "")) == is_quick
    assert settings.items() <= given.items()
