"""``manual``: print the pages under ``docs/``, which are installed with the package."""

from pathlib import Path

import click

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.common import emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo_lines

DOCS = Path(__file__).resolve().parent.parent / "docs"


@click.command()
@click.argument("page", required=False)
@json_option
def manual(page: str | None, as_json: bool) -> None:
    """Print a page of the manual, or list the pages.

    PAGE is a name, or a path as messages give it.

    \b
    Example:
      pubsub-cluster manual rules
      pubsub-cluster manual docs/guides/rule-sets.md
    """
    pages = sorted(path.relative_to(DOCS.parent).as_posix() for path in DOCS.rglob("*.md"))
    text = "\n".join(pages)
    if page is not None:
        found = [path for path in pages if f"/{path}".endswith(f"/{page.removesuffix('.md')}.md")]
        if len(found) != 1:
            raise CallerError(
                "this does not name one page", seen=page, limit=found or [Path(name).stem for name in pages]
            )
        page, text = found[0], (DOCS.parent / found[0]).read_text(encoding="utf-8")
    if as_json:
        emit_json({"pages": pages} if page is None else {"page": page, "text": text})
    else:
        echo_lines(text.rstrip())
