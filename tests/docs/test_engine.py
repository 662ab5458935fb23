"""The examples of the guides to `Engine` and `SharedIndex` print what their comments say."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from pubsub_cluster import Engine

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "embedding.md"


@pytest.mark.parametrize(
    "page",
    [PAGE, pytest.param(PAGE.with_name("shared-index.md"), marks=pytest.mark.cluster)],
    ids=lambda page: page.stem,
)
def test_guide_examples_print_the_documented_output(
    page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    code = "".join(re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL))
    monkeypatch.chdir(tmp_path)
    exec(compile(code, str(page), "exec"), {})
    assert capsys.readouterr().out.splitlines() == re.findall(r"# (.*)", code) != []


def test_every_public_method_is_named() -> None:
    text = PAGE.read_text()
    public = [name for name in vars(Engine) if not name.startswith("_")]
    assert [name for name in public if not re.search(rf"[`.]{name}[`(]", text)] == []
