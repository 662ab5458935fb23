"""Keeps the released ``python -m`` names of programs that are in the repository but not in the wheel."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path


def run_from_checkout(module: str) -> None:
    """Run a module that lies beside the package as ``__main__``, or exit with what it needs."""
    root = Path(__file__).resolve().parents[2]
    # In site-packages, a folder of that name would belong to another project.
    if not all((root / name).exists() for name in ("pyproject.toml", module.partition(".")[0])):
        raise SystemExit(f"This program needs a checkout of pubsub-cluster: run `python -m {module}` in one.")
    sys.path.insert(0, str(root))
    runpy.run_module(module, run_name="__main__", alter_sys=True)
