"""Make the navigation from the tables under "All pages" in the index, so that no page has Sphinx's syntax."""

import re
from typing import Any


def add_navigation(app: Any, name: str, source: list[str]) -> None:
    """Append a hidden table of contents to the first page for each row of those tables."""
    if name != app.config.root_doc:
        return
    _, contents = source[0].split("\n## All pages\n")
    for section, cell in re.findall(r"^\| (.+?) \| (\[.+) \|$", contents, re.MULTILINE):
        links = re.findall(r"\[(.+?)\]\((.+?)\.md\)", cell)
        entries = "\n".join(f"{title[0].upper()}{title[1:]} <{page}>" for title, page in links)
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {section}\n\n{entries}\n```\n"


def setup(app: Any) -> dict[str, bool]:
    """Register the extension with Sphinx."""
    app.connect("source-read", add_navigation)
    return {"parallel_read_safe": True}
