"""``manual``: print the pages under ``docs/``, which are installed with the package."""

from __future__ import annotations

from pathlib import Path

import click

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.common import emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo_lines

DOCS = Path(__file__).resolve().parent.parent / "docs"
MERGED = {
    "contents": "index",
    "guides/envelopes": "guides/files",
    "guides/highlighting": "guides/search",
    "guides/logs": "guides/sigma",
    "guides/python-values": "guides/publishing",
    "guides/rule-costs": "guides/checking",
    "guides/search-recipes": "guides/search",
    "guides/shared-index": "guides/embedding",
    "guides/spark-input": "guides/spark",
    "guides/sql-table": "guides/rule-sets",
    "operations/erase": "operations/security",
    "operations/precompile": "operations/deploy",
    "operations/reliability": "operations/troubleshoot",
    "operations/tune": "operations/sizing",
    "reference/console": "guides/console",
    "reference/engine": "guides/embedding",
    "reference/envelope-handling": "guides/files",
    "reference/file-formats": "guides/files",
    "reference/filter-dialects": "guides/dialects",
    "reference/http-api": "guides/http",
    "reference/kafka": "guides/kafka",
    "reference/listeners": "guides/delivery",
    "reference/matching-costs": "guides/checking",
    "reference/publishing": "guides/publishing",
    "reference/queues": "guides/queues",
    "reference/rule-files": "guides/rule-sets",
    "reference/rule-sets": "guides/rule-sets",
    "reference/search": "guides/search",
    "reference/sigma": "guides/sigma",
    "reference/spark": "guides/spark",
    "reference/spark-input": "guides/spark",
    "reference/typescript-client": "guides/typescript",
    "reference/warnings": "guides/checking",
    "reference/webhooks": "guides/webhooks",
}
"""The pages of earlier releases that are now part of another. Scripts and old messages still name them."""
KEPT_NAMES = {"testing": "internals/testing"}
"""Names that a newer guide would otherwise take from the page that they found in an earlier release."""


def pages_named(name: str, pages: list[str]) -> list[str]:
    """Return the pages that a name or the end of a path stands for, now or in an earlier release."""
    name = name.removesuffix(".md")
    ending = f"/{KEPT_NAMES.get(name, name)}.md"
    page_of = {f"docs/{old}.md": f"docs/{new}.md" for old, new in MERGED.items()}
    page_of |= {page: page for page in pages}
    found = [path for path in page_of if f"/{path}".endswith(ending)]
    found = [path for path in found if path.startswith("docs/guides/")] or found
    return sorted({page_of[path] for path in found})


@click.command()
@click.argument("page", required=False)
@json_option
def manual(page: str | None, as_json: bool) -> None:
    """Print a page of the manual, or list the pages.

    PAGE is a name, or a path as messages give it. The name of a page that was merged into another finds that
    one. Where two pages have one name, give the folder too, as in operations/spark or guides/testing.

    \b
    Example:
      pubsub-cluster manual language
      pubsub-cluster manual docs/guides/checking.md
    """
    pages = sorted(path.relative_to(DOCS.parent).as_posix() for path in DOCS.rglob("*.md"))
    text = "\n".join(pages)
    if page is not None:
        found = pages_named(page, pages)
        if len(found) != 1:
            raise CallerError(
                "this does not name one page", seen=page, limit=found or [Path(name).stem for name in pages]
            )
        page, text = found[0], (DOCS.parent / found[0]).read_text(encoding="utf-8")
    if as_json:
        emit_json({"pages": pages} if page is None else {"page": page, "text": text})
    else:
        echo_lines(text.rstrip())
