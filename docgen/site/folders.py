"""Offer a linked folder as a zip file. Sphinx itself copies only single files into the site."""

import os
import re
import shutil
from typing import Any


def link_archives(app: Any, name: str, source: list[str]) -> None:
    """Point each relative link that ends in a slash at an archive of its folder."""
    here = (app.srcdir / name).parent

    def link(found: re.Match[str]) -> str:
        folder = (here / found[1]).resolve()
        if not folder.is_dir():
            return found[0]  # Sphinx reports it
        target = app.doctreedir / "folders" / folder.relative_to(app.srcdir)
        archive = shutil.make_archive(str(target), "zip", folder.parent, folder.name)
        return f"]({os.path.relpath(archive, here)})"

    source[0] = re.sub(r"\]\(([\w.][\w./-]*/)\)", link, source[0])


def setup(app: Any) -> dict[str, bool]:
    """Register the extension with Sphinx."""
    app.connect("source-read", link_archives)
    return {"parallel_read_safe": True}
