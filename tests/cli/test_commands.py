"""The command line as a whole: help, errors, exit codes, and what it does not import."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from docgen import commands as reference
from pubsub_cluster.base.errors import CallerError, EventError, LimitError, WindowError
from pubsub_cluster.cli.common import error_text
from pubsub_cluster.cli.main import cli, run
from pubsub_cluster.client import Client

ROOT = Path(__file__).resolve().parents[2]
COMMANDS = [(names, command) for names, command in reference.walk(cli) if names]
LEAVES = [(names, command) for names, command in COMMANDS if not isinstance(command, click.Group)]


def name_of(value: object) -> str | None:
    return " ".join(value) if isinstance(value, tuple) else None


@pytest.mark.parametrize(("names", "command"), COMMANDS, ids=name_of)
def test_every_command_has_help_with_an_example(names: tuple[str, ...], command: click.Command) -> None:
    result = CliRunner().invoke(cli, [*names, "--help"])
    assert result.exit_code == 0
    assert "Example:" in result.output
    assert f"pubsub-cluster {' '.join(names)}" in result.output


@pytest.mark.parametrize(("names", "command"), LEAVES, ids=name_of)
def test_every_command_takes_json(names: tuple[str, ...], command: click.Command) -> None:
    assert "--json" in {name for parameter in command.params for name in parameter.opts}


@pytest.mark.parametrize(("names", "command"), COMMANDS, ids=name_of)
def test_every_option_is_explained(names: tuple[str, ...], command: click.Command) -> None:
    options = [parameter for parameter in command.params if isinstance(parameter, click.Option)]
    assert [option.name for option in options if not option.help] == []


PREPARE = ("prepare events", "prepare subscriptions", "prepare flights")
PIPELINE = ("build", "match", "stream", "statistics", "groups", "pack", *PREPARE)
SCHEMA = ("show", "add-domain", "add-attribute", "extend-type", "add-type")
TUNE = ("import-statistics", "show", "now", "set", "freeze", "thaw", "log")


def test_command_list_is_complete() -> None:
    found = {" ".join(names) for names, _ in LEAVES}
    expected = [
        "bench",
        "reproduce",
        "start",
        "stop",
        "status",
        "stats",
        "subscribe",
        "update",
        "unsubscribe",
        "apply",
        "sets",
        "pause",
        "resume",
        "load",
        "list",
        "publish",
        "listen",
        "forget",
        "match",
        "explain",
        "precompile",
        "doctor",
        "resize",
        "check",
        "manual",
        *(f"account {name}" for name in ("add", "list", "rotate", "revoke", "whoami")),
        *(f"queue {name}" for name in ("put", "list", "show", "delete", "receive", "ack", "nack")),
        *(f"queue {name}" for name in ("dead", "replay", "purge", "rotate-secret", "resume")),
        *(f"queue {name}" for name in ("active", "waiting", "skip", "discard")),
        "quota",
        "login",
        "bridge kafka",
        "backup",
        "restore",
        "verify",
        "erase",
        "scrub",
    ]
    expected += [f"schema {name}" for name in SCHEMA]
    expected += [f"tune {name}" for name in TUNE] + [f"pipeline {name}" for name in PIPELINE]
    assert found == {*expected, "demo flights"}


def test_help_imports_nothing_heavy() -> None:
    code = (
        "import sys\n"
        "from click.testing import CliRunner\n"
        "from pubsub_cluster.cli.main import cli\n"
        "result = CliRunner().invoke(cli, ['--help'])\n"
        "assert result.exit_code == 0, result.output\n"
        "heavy = {'numba', 'numpy', 'matplotlib', 'zmq', 'pyspark'} & set(sys.modules)\n"
        "assert not heavy, heavy\n"
    )
    subprocess.run([sys.executable, "-c", code], check=True, cwd=ROOT, timeout=60)


@pytest.mark.long
def test_reference_page_is_current() -> None:
    assert reference.main(["--check"]) == 0, "run python -m docgen.commands"


def test_unknown_command_suggests_a_known_one() -> None:
    result = CliRunner().invoke(cli, ["subcribe", "a = 1"])
    assert result.exit_code == 2
    assert "Did you mean 'subscribe'?" in result.output


def test_error_text_shows_condition_value_limit_and_remedy() -> None:
    error = LimitError("too many events", seen=70_000, limit=65_536, remedy="Split the batch.")
    assert error_text(error).splitlines() == [
        "Error: too many events.",
        "  seen:    70000",
        "  allowed: 65536",
        "  remedy:  Split the batch.",
    ]
    assert error_text(EventError("bad"), title="Line 3") == "Line 3: bad."


@pytest.mark.parametrize(
    "arguments",
    [["status"], ["stop"], ["subscribe", "a = 1"], ["unsubscribe", "x"], ["listen", "me"], ["tune", "show"]],
    ids=name_of,
)
def test_absent_cluster_is_reported_immediately(arguments: list[str], tmp_path: Path) -> None:
    data = tmp_path / "nothing"
    result = CliRunner().invoke(cli, [*arguments, "--data", str(data)])
    assert result.exit_code == 1
    assert "Error: no cluster is running on this data directory." in result.stderr
    assert f'seen:    "{data}"' in result.stderr
    assert f"remedy:  Start one: pubsub-cluster start --data {data}" in result.stderr
    assert result.stdout == ""


def test_json_option_prints_errors_as_json(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["status", "--data", str(tmp_path), "--json"])
    assert result.exit_code == 1
    body = json.loads(result.stdout)
    assert body["error"]["code"] == "cluster_error"
    assert "Error:" in result.stderr


def test_stale_socket_file_means_no_running_cluster(tmp_path: Path) -> None:
    import socket

    directory = tmp_path / "d"
    directory.mkdir(mode=0o700)
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as dead:
        dead.bind(str(directory / "client.sock"))
    result = CliRunner().invoke(cli, ["status", "--data", str(directory)])
    assert result.exit_code == 1
    assert "no cluster is running" in result.stderr


def test_interrupt_is_quiet(monkeypatch: pytest.MonkeyPatch) -> None:
    from pubsub_cluster.cli.cluster import doctor_checks

    def interrupted(data_dir: Path) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(doctor_checks, "examine", interrupted)
    result = CliRunner().invoke(cli, ["doctor"])
    assert result.exit_code == 130
    assert result.stderr == "Stopped.\n"
    assert result.stdout == ""


@pytest.mark.parametrize(
    ("arguments", "call", "what"),
    [
        (["backup", "b"], "backup", "backup"),
        (["restore", "b", "--yes"], "restore", "restore"),
        (["verify"], "verify", "verification"),
        (["resize", "--shards", "1"], "resize", "resize"),
        (["tune", "now"], "tune_now", "build"),
    ],
)
def test_interrupt_reports_that_the_operation_continues(
    monkeypatch: pytest.MonkeyPatch, arguments: list[str], call: str, what: str
) -> None:
    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Client, call, interrupted)
    result = CliRunner().invoke(cli, [*arguments, "--endpoint", "ipc:///nowhere/sock"])
    assert result.exit_code == 130
    notice, stopped = result.stderr.splitlines()
    assert notice.startswith(f"If the {what} has started, it continues") and stopped == "Stopped."


def test_error_quotes_string_values() -> None:
    assert '  seen:    "60"' in error_text(EventError("bad", seen="60")).splitlines()
    assert "  seen:    60" in error_text(EventError("bad", seen=60)).splitlines()
    assert '  seen:    true, "x", null' in error_text(EventError("bad", seen=[True, "x", None])).splitlines()
    assert str(EventError("bad", seen="60", limit=["a", "b"])) == 'bad; seen "60"; allowed a, b'


def test_error_shows_timestamps_as_rfc_3339() -> None:
    error = WindowError("the window is empty", seen=[1_767_225_600_000_000, 1_500_000])
    assert "  seen:    2026-01-01T00:00:00Z, 1970-01-01T00:00:01.500000Z" in error_text(error).splitlines()
    assert "us since the epoch" in error_text(WindowError("far", seen=2**62))


@pytest.mark.parametrize("endpoint", ["nonsense", "http://x", "tcp://host", "tcp://127.0.0.1:notaport", ""])
def test_bad_endpoint_is_a_clean_error(endpoint: str) -> None:
    result = CliRunner().invoke(cli, ["status", "--endpoint", endpoint, "--timeout", "0.2"])
    assert result.exit_code == 1
    assert "Error: invalid endpoint" in result.stderr
    assert f'seen:    "{endpoint}"' in result.stderr


@pytest.mark.long
@pytest.mark.parametrize("arguments", [["doctor", "--json"], ["--help"]])
def test_unwritable_output_is_an_error_without_a_traceback(arguments: list[str]) -> None:
    command = [sys.executable, "-m", "pubsub_cluster.cli", *arguments]
    with open("/dev/full", "w") as full:
        done = subprocess.run(command, cwd=ROOT, stdout=full, stderr=subprocess.PIPE, text=True, timeout=60)
    first, seen, _ = done.stderr.splitlines()
    assert (done.returncode, first) == (1, "Error: the output cannot be written.")
    assert "No space left" in seen


@pytest.mark.long
@pytest.mark.parametrize("arguments", [["doctor"], ["--help"], ["start", "--help"], ["--version"]])
def test_closed_pipe_ends_a_command_silently(arguments: list[str]) -> None:
    read, write = os.pipe()
    os.close(read)
    command = [sys.executable, "-m", "pubsub_cluster.cli", *arguments]
    done = subprocess.run(command, cwd=ROOT, stdout=write, stderr=subprocess.PIPE, timeout=60)
    os.close(write)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.long
@pytest.mark.parametrize("delay_s", [0.12, 0.2, 0.3, 0.5])
def test_ctrl_c_at_any_time_ends_without_a_traceback(delay_s: float, tmp_path: Path) -> None:
    code = (
        "import sys; sys.argv = ['x', 'publish', '-', '--endpoint', 'ipc:///nowhere/sock'];"
        "from pubsub_cluster.cli import __main__ as entry; assert 'click' not in sys.modules;"
        "entry._load = lambda load=entry._load: print('up', flush=True) or load(); entry.main()"
    )
    process = subprocess.Popen(
        [sys.executable, "-c", code],
        cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert process.stdout is not None
    assert process.stdout.readline() == "up\n"
    time.sleep(delay_s)
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=60)
    assert "Traceback" not in err
    assert process.returncode == 130, err
    assert err == "Stopped.\n"


def test_ctrl_c_while_the_arguments_are_read_prints_one_line(monkeypatch, capsys) -> None:
    def interrupted(*_: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(cli, "parse_args", interrupted)
    assert run() == 130
    assert capsys.readouterr().err == "Stopped.\n"


@pytest.mark.parametrize("pause_s", [0, 0.02], ids=["at once", "descheduled after setting the timer"])
def test_ctrl_c_in_a_callback_of_the_interpreter_is_not_lost(pause_s: float) -> None:
    code = f"""
import signal, time, weakref
from pubsub_cluster.cli import __main__ as entry, main
def set_timer(*arguments, real=signal.setitimer):
    real(*arguments)
    time.sleep({pause_s})
signal.setitimer = set_timer
class Module: pass
def run():
    module = Module()
    watched = weakref.ref(module, lambda _: signal.raise_signal(signal.SIGINT))
    del module
    time.sleep(10)
    return 0
main.run = run
entry.main()
"""
    command = [sys.executable, "-c", code]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (130, "Stopped.\n")


def test_interrupted_detached_start_terminates_its_child(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    children: list[subprocess.Popen[bytes]] = []

    class Recorded(subprocess.Popen[bytes]):
        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__([sys.executable, "-c", "import time; time.sleep(60)"], stdin=options["stdin"])
            children.append(self)

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("pubsub_cluster.cli.cluster.start.subprocess.Popen", Recorded)
    monkeypatch.setattr("pubsub_cluster.cli.cluster.start.select.select", interrupted)
    result = CliRunner().invoke(cli, ["start", "--detach", "--data", str(tmp_path / "data")])
    assert result.exit_code == 130
    assert children[0].wait(timeout=60) == -signal.SIGTERM


def test_restore_without_a_terminal_requires_yes(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["restore", "a.backup", "--data", str(tmp_path)], input="")
    assert result.exit_code != 0
    assert result.exit_code == 2 and "pass --yes" in result.stderr


@pytest.mark.parametrize("arguments", [["backup", "-"], ["restore", "-", "--yes"]])
def test_backup_and_restore_refuse_a_pipe(arguments: list[str], tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, [*arguments, "--data", str(tmp_path)])
    assert result.exit_code == 2
    assert "'-' is not supported" in result.stderr and "Give a path." in result.stderr


def test_error_shows_objects_and_empty_lists_as_json() -> None:
    text = error_text(CallerError("no", seen=[], limit={"name": "size", "ordered": True}))
    assert text.splitlines()[1:] == ["  seen:    []", '  allowed: {"name": "size", "ordered": true}']


def test_error_lists_all_allowed_names() -> None:
    names = [f"matcher-{number}" for number in range(40)]
    assert ", ".join(names) in error_text(CallerError("no", seen="x" * 5_000, limit=names))
    assert len(error_text(CallerError("no", seen="x" * 5_000))) < 300


def test_error_escapes_control_characters() -> None:
    error = CallerError("no 'a\x1b[2J'", seen="\x9b1A", remedy="Do\nthis\b.", picture="a\x1b = 1\n^")
    assert all(line.isprintable() for line in error_text(error, title="x\x00").split("\n"))
    assert len(error_text(error).split("\n")) == 6
