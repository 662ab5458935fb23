"""Every command answers truly, as text and as JSON, on a cluster with a history."""

import json
import re
import shlex

import click
import pytest

from docgen.commands import walk
from pubsub_cluster.cli.main import cli
from tests.support.command_steps import RULES, STEPS, TYPED, output_of
from tests.support.commands import run
from tests.support.history import has
from tests.support.history import history as history
from tests.support.operator_shell import ROOT

# These need Spark or Kafka, or take minutes. Each names the file under tests/, and the test that runs it.
SPARK_GUIDE = "external/test_spark_standalone.py::test_the_guides_submit_command_equals_engine"
PREPARE = "pipeline/test_prepare_files.py::test_commands_report_rejects_with_reasons"
ELSEWHERE = {
    "bridge kafka": "gateway/test_kafka.py::test_command_bridges_over_tcp_with_an_account_until_sigterm",
    "demo flights": "cli/demo/test_run.py::test_full_demo_survives_a_killed_worker",
    "pipeline build": "pipeline/test_build_spark.py::test_the_command_builds_from_lines_and_tables",
    "pipeline groups": "pipeline/test_groups.py::test_command_writes_groups_and_reports_skipped_input",
    "pipeline match": "pipeline/test_lake.py::test_the_command_explains_and_reports",
    "pipeline pack": SPARK_GUIDE,
    "pipeline prepare events": PREPARE,
    "pipeline prepare flights": SPARK_GUIDE,
    "pipeline prepare subscriptions": PREPARE,
    "pipeline statistics": SPARK_GUIDE,
    "pipeline stream": "pipeline/test_lake.py::test_orc_and_csv_files_can_be_streamed",
    "precompile": "cli/cluster/test_precompile.py::test_every_kernel_that_the_product_calls_is_precompiled",
}  # fmt: skip


def test_every_command_has_an_entry():
    commands = {" ".join(names) for names, one in walk(cli) if not isinstance(one, click.Group)}
    run_here = {name for name in commands if any(f"{line} ".startswith(f"{name} ") for line, _, _ in STEPS)}
    assert commands - run_here == set(ELSEWHERE), (
        "add a new command to STEPS in tests/support/command_steps.py"
    )
    for place in ELSEWHERE.values():
        file, name = place.split("::")
        assert f"\ndef {name}(" in (ROOT / "tests" / file).read_text(), place


def has_text(output, part):
    return re.search(".*".join(re.escape(one.strip()) for one in part.split("...")), " ".join(output.split()))


def has_json(output, part):
    values = [json.loads(line, parse_constant=pytest.fail) for line in output.splitlines()]
    return has(values[0] if len(values) == 1 else values, part)


@pytest.fixture
def shell_folder(history, monkeypatch):
    """The current folder has the backup and a file of rules, and commands go to the history's cluster."""
    folder = history.backup.parent
    monkeypatch.chdir(folder)
    monkeypatch.setenv("COLUMNS", "160")
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(history.cluster.data_dir))
    (folder / "rules.ndjson").write_text(json.dumps(RULES))
    (folder / "typed").mkdir(0o700)
    yield
    run("stop", "--timeout", 120, *TYPED.split())


@pytest.mark.cluster
@pytest.mark.usefixtures("shell_folder")
@pytest.mark.parametrize("flags", [[], ["--json"]], ids=["text", "json"])
def test_every_command_answers_truly(flags):
    wrong, out = [], ""
    for line, text, value in STEPS:
        code, out, err = output_of(shlex.split(line) + flags, out)
        if code or "\x1b" in out + err or not (has_json(out, value) if flags else has_text(out + err, text)):
            wrong.append(f"$ {line!r} exited with {code}; expected {value if flags else text!r}\n{out}{err}")
    assert not wrong, "\n".join(wrong)
