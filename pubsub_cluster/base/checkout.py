"""Keeps the released ``python -m`` names of programs that are in the repository but not in the wheel."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable
from pathlib import Path


def main_in_checkout(module: str) -> Callable[..., int]:
    """Return a function that calls `main` of a module beside the package, or exits with what it needs."""

    def main(*arguments: object, **options: object) -> int:
        root = Path(__file__).resolve().parents[2]
        # In site-packages, a folder of that name would belong to another project.
        if not all((root / name).exists() for name in ("pyproject.toml", module.partition(".")[0])):
            command = f"python -m {module.removesuffix('.__main__')}"
            raise SystemExit(f"This program needs a checkout of pubsub-cluster: run `{command}` in one.")
        sys.path.insert(0, str(root))
        # The program's child processes import from the checkout too.
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (str(root), os.environ.get("PYTHONPATH"))))
        return int(importlib.import_module(module).main(*arguments, **options) or 0)

    return main
