"""The benchmark runner, its clock and its check for a busy machine."""

import os
import subprocess
import sys

import psutil
import pytest

from pubsub_cluster.papers.common.measuring import quiet, record
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Usage, spent_s
from pubsub_cluster.papers.common.measuring.runner import Results, UsageError, alternate, benchmark

BURN = "import time\nwhile time.process_time() < 0.2: pass"


class Machine:
    """Stands in for the other processes: one, which uses CPU time when told to."""

    def __init__(self):
        self.used_s = self.per_reading_s = 0.0

    def read(self):
        self.used_s += self.per_reading_s
        return {os.getpid(): Usage(self.used_s, 0.0)}


@pytest.fixture
def machine(monkeypatch):
    machine = Machine()
    monkeypatch.setattr(quiet, "_usage_of_others", machine.read)
    machine.steal_s = 50.0
    times = psutil.cpu_times()
    monkeypatch.setattr(psutil, "cpu_times", lambda: times._replace(steal=machine.steal_s))
    monkeypatch.setattr(quiet, "WINDOW_S", 0.001)
    return machine


def declared(before_run=lambda name: None, **settings):
    @benchmark("example", rounds=3, **settings)
    def main(options):
        for name in "AB":
            before_run(name)
            results = Results(name, 1_000, targets={"time": "<= 5"})
            results.add("time", "s", *[9, 1, 2][: options.rounds])
            yield results

    return main


def recorded(folder):
    return [(row["workload"], row["value"], row["spread"]) for row in record.read("example", folder)]


def test_contenders_alternate_and_warm_up_rounds_are_dropped():
    calls = iter(range(6))
    assert alternate({"a": calls.__next__, "b": calls.__next__}, 2, warm_up=1) == {"a": [2, 4], "b": [3, 5]}


def test_ratio_is_the_median_of_the_ratios_within_rounds():
    results = Results()
    results.add_ratio("share", [1, 9, 2], [10, 18, 40], "%")
    assert [(one.value, one.spread) for one in results.figures()] == [(10, "5 to 50")]


def test_without_keep_results_are_printed_even_on_a_busy_machine(machine, tmp_path, capsys):
    machine.per_reading_s = 100.0
    assert declared()([f"--results={tmp_path}"]) == 0
    assert capsys.readouterr().out.split("\n")[0].split() == [
        "A,",
        "1,000",
        "time",
        "2",
        "s",
        "(1",
        "to",
        "9)",
        "target",
        "<=",
        "5",
    ]
    assert not list(tmp_path.iterdir())


def test_keep_on_a_quiet_machine_replaces_only_the_measured_runs(machine, tmp_path):
    record.write(
        "example",
        [record.Figure("time", 7, "s", workload=name, subscriptions=1_000) for name in "AC"],
        folder=tmp_path,
    )
    assert declared()(["--keep", f"--results={tmp_path}"]) == 0
    assert recorded(tmp_path) == [("A", "2", "1 to 9"), ("B", "2", "1 to 9"), ("C", "7", "")]
    assert [row["other_cpu"] for row in record.read("example", tmp_path)] == ["0.000", "0.000", ""]


def test_machine_busy_before_the_run_is_refused_without_measuring(machine, tmp_path, capsys):
    machine.per_reading_s = 100.0
    assert declared(pytest.fail, keep=True)([f"--results={tmp_path}"]) == 1
    message = capsys.readouterr().err
    assert all(part in message for part in ("before the run", "10%", f"process {os.getpid()}", "--no-keep"))
    assert not list(tmp_path.iterdir())


def test_disturbed_run_is_printed_but_only_the_next_is_recorded(machine, tmp_path, capsys):
    def disturb(name):
        machine.used_s += 1_000.0 * (name == "A")

    assert declared(disturb)(["--keep", f"--results={tmp_path}"]) == 1
    out, err = capsys.readouterr()
    assert out.startswith("A, 1,000") and "during the run" in err
    assert recorded(tmp_path) == [("B", "2", "1 to 9")]


def test_a_run_that_loses_time_to_other_virtual_machines_is_not_recorded(machine, tmp_path, capsys):
    def disturb(name):
        machine.steal_s += 1_000.0 * (name == "A")

    assert declared(disturb)(["--keep", f"--results={tmp_path}"]) == 1
    assert "steal time" in capsys.readouterr().err
    assert recorded(tmp_path) == [("B", "2", "1 to 9")]


def echo(pipe):
    while True:
        pipe.send(pipe.recv())


@pytest.mark.cluster
def test_own_children_are_not_other_processes_and_end_with_their_pipe():
    with child_process(echo) as child:
        child.send("ready")
        assert child.receive() == "ready"
        others = quiet._usage_of_others()
    assert not {os.getpid(), child.pid} & others.keys()
    assert os.getppid() in others
    assert not psutil.pid_exists(child.pid)


@pytest.mark.cluster
def test_zombie_outside_the_tree_is_not_another_process(monkeypatch):
    monkeypatch.setattr(quiet, "tree_of", lambda pid: [pid])
    with subprocess.Popen([sys.executable, "-c", "pass"]) as orphan:
        os.waitid(os.P_PID, orphan.pid, os.WEXITED | os.WNOWAIT)
        assert orphan.pid not in quiet._usage_of_others()


@pytest.mark.cluster
def test_only_the_tree_clock_counts_a_child_that_has_exited():
    # In a new process, whose tree has no children of earlier tests.
    program = f"""
import os, subprocess, sys
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, timed
alone = Stopwatch(os.getpid())
tree_s = timed(lambda: subprocess.run([sys.executable, "-c", {BURN!r}], check=True), tree=True).cpu_s
print(tree_s - alone.cpu_s())
"""
    assert float(subprocess.check_output([sys.executable, "-c", program])) > 0.1


@pytest.mark.parametrize(
    ("after", "expected_s"),
    [
        pytest.param({1: Usage(11, 0), 2: Usage(7, 0), 3: Usage(4, 0)}, 7, id="started"),
        pytest.param({1: Usage(11, 7)}, 3, id="exited and waited for"),
        pytest.param({1: Usage(11, 0)}, 1, id="exited and not waited for"),
    ],
)
def test_tree_time_never_counts_what_a_child_used_earlier(after, expected_s):
    assert spent_s({1: Usage(10, 0), 2: Usage(5, 0)}, after) == expected_s


def test_bad_options_exit_with_a_usage_message(capsys):
    def refuse(name):
        raise UsageError("these do not combine")

    for main, arguments, message in (
        (declared(), ["--rounds=0"], "expected a positive integer"),
        (declared(refuse), [], "do not combine"),
    ):
        with pytest.raises(SystemExit, match="2"):
            main(arguments)
        assert message in capsys.readouterr().err
