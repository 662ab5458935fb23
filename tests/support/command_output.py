"""Runs commands in an empty folder and returns what they print."""

import json

import pytest

from tests.support.commands import run


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "none"))


def printed(*arguments):
    result = run(*arguments, "--json")
    assert result.exit_code == 0, result.stderr
    return list(map(json.loads, result.stdout.splitlines()))
