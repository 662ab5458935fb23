"""Lets ``from pubsub_cluster.pipeline import build, match`` give the two functions of those names.

Both names are modules that programs import from, so they cannot be replaced by the functions. Instead,
calling such a module calls its function.
"""

from __future__ import annotations

import importlib
import sys
from types import ModuleType
from typing import Any


def call_through(module_name: str, function_module: str) -> None:
    """Make a module callable. It calls the function of its own name in `function_module`."""
    function_name = module_name.rpartition(".")[2]

    class CallableModule(ModuleType):
        def __call__(self, *args: Any, **options: Any) -> Any:
            return getattr(importlib.import_module(function_module), function_name)(*args, **options)

    sys.modules[module_name].__class__ = CallableModule
