"""Reads parts of the manual's pages, for the tests that run their examples."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def section(page: str, title: str) -> str:
    """Return the text under a second-level heading of a page like ``guides/files``, with subsections."""
    [text] = re.findall(rf"(?ms)^## {re.escape(title)}\n(.*?)(?=^## |\Z)", (DOCS / f"{page}.md").read_text())
    return text


def before(page: str, title: str) -> str:
    """Return a page up to one of its second-level headings."""
    text, _ = (DOCS / f"{page}.md").read_text().split(f"\n## {title}\n")
    return text


def code_blocks(text: str, language: str = "python") -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)
