"""The examples of the guides to `Engine` and `SharedIndex` print what their comments say."""

import re
from pathlib import Path

import pytest

from pubsub_cluster import Engine
from tests.support.manual import before, code_blocks, section

PAGE, SHARED_TITLE = "guides/embedding", "SharedIndex: a cluster's rules in your own process"
ENGINE, SHARED_INDEX = before(PAGE, SHARED_TITLE), section(PAGE, SHARED_TITLE)


@pytest.mark.parametrize(
    "text",
    [ENGINE, pytest.param(SHARED_INDEX, marks=pytest.mark.cluster)],
    ids=["embedding", "shared-index"],
)
def test_guide_examples_print_the_documented_output(
    text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    code = "".join(code_blocks(text))
    monkeypatch.chdir(tmp_path)
    exec(compile(code, PAGE, "exec"), {})
    assert capsys.readouterr().out.splitlines() == re.findall(r"# (.*)", code) != []


def test_every_public_method_is_named() -> None:
    public = [name for name in vars(Engine) if not name.startswith("_")]
    assert [name for name in public if not re.search(rf"[`.]{name}[`(]", ENGINE)] == []
