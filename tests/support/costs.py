"""A pytest plugin that records each test's CPU time, with that of all processes below its own.

A shared fixture counts towards the test that first uses it. A process that ends without being reaped by its
parent, as the worker of a killed coordinator does, counts only up to the end of the previous test.
"""

import csv
from collections import Counter
from pathlib import Path

import pytest

from tests.support.processes import usage

SHOWN = 15


def pytest_addoption(parser):
    parser.addoption(
        "--costs", type=Path, metavar="CSV", help="record each test's CPU time, and print the largest"
    )


def pytest_configure(config):
    if config.getoption("costs"):
        config.pluginmanager.register(Costs(config.getoption("costs")))


class Costs:
    """Measures where a test runs, and adds up where the reports arrive; with xdist those places differ."""

    def __init__(self, path):
        self._path = path
        self._counted = usage()
        self._cpu_s, self._wall_s = Counter(), Counter()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self):
        self._counted = usage()  # the collection belongs to no test

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":
            before, self._counted = self._counted, usage()
            report.cpu_s = self._counted.since(before)
        return report

    def pytest_runtest_logreport(self, report):
        self._cpu_s[report.nodeid] += getattr(report, "cpu_s", 0.0)
        self._wall_s[report.nodeid] += report.duration

    def pytest_terminal_summary(self, terminalreporter, config):
        if hasattr(config, "workerinput"):
            return
        self._write()
        folders, functions = Counter(), Counter()
        for test, seconds in self._cpu_s.items():
            folders["/".join(test.partition("::")[0].split("/")[:2])] += seconds
            functions[test.partition("[")[0]] += seconds
        for title, costs in ("tests", functions), ("folders", folders):
            terminalreporter.section(f"the most expensive {title}, in CPU time")
            for name, seconds in costs.most_common(SHOWN):
                terminalreporter.line(f"{seconds:7.1f} s  {name}")
        terminalreporter.line(f"{self._cpu_s.total():7.1f} s  in all; {self._path} has every test")

    def _write(self):
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("w", newline="") as file:
            table = csv.writer(file)
            table.writerow(["cpu_s", "wall_s", "test"])
            for test, seconds in self._cpu_s.most_common():
                table.writerow([f"{seconds:.3f}", f"{self._wall_s[test]:.3f}", test])
