"""Cuts a release's tests down to those that use only its public interface.

A top-level statement is removed if it imports something internal, names an internal object in a string (as
`monkeypatch` does), or uses a name, fixture or helper that was removed. What is left imports each public name
from its documented module, so moving internal modules does not affect it.
"""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator
from pathlib import Path

PACKAGE = "pubsub_cluster"
HARNESS = {
    "cli": f"{PACKAGE}.cli.main",
    "pipeline": f"{PACKAGE}.cli.pipeline.command",
    "local_session": f"{PACKAGE}.pipeline.spark.session",
}
"""Internal, but only the way in which tests run the commands and start Spark."""
_SIMULATED = ("backend", "children", "clock", "cluster", "disk", "limits", "maintenance", "network")
OF_TODAY = ("tests/conftest.py", "tests/pipeline/folders.py", "tests/support/layout_folders.py")
OF_TODAY += tuple(
    f"tests/support/{name}.py" for name in ("costs", "forking", "processes", "scale", "systems")
)
OF_TODAY += ("tests/pipeline/worker_startup/sitecustomize.py",)
OF_TODAY += tuple(f"tests/simulation/{name}.py" for name in _SIMULATED)
"""They need today's internals: to fork, find leftovers, write a layout folder without Spark, and simulate."""
_INTERNAL_OBJECT = re.compile(
    rf"{PACKAGE}(\.\w+){{2,}}|.*\b(from|import) {PACKAGE}\.(?!pipeline import).*", re.S
)


def public_names(api_lines: list[str]) -> dict[str, str]:
    """Return the module of each public name, from the lines of `public_api.describe`."""
    names = dict(HARNESS)
    for line in sorted(api_lines, key=len, reverse=True):  # the shortest path wins
        if found := re.fullmatch(r"((?:[a-z_]+\.)*)(\w+)", line):
            names[found[2]] = f"{PACKAGE}.{found[1]}".rstrip(".")
        elif found := re.match(r"(\w+) has code ", line):
            names.setdefault(found[1], f"{PACKAGE}.language.errors")
    return names


class Pruner:
    """Rewrites the test modules below `root`. Those in `OF_TODAY` are left as they are."""

    def __init__(self, root: Path, public: dict[str, str]) -> None:
        self._root, self._public = root, public
        self._removed: dict[Path, set[str]] = {root / name: set() for name in OF_TODAY}

    def prune(self, path: Path) -> set[str]:
        """Rewrite a module and those that it needs; return the top-level names that it has lost."""
        if path in self._removed:
            return self._removed[path]
        removed = self._removed[path] = set()
        tree = ast.parse(path.read_text())
        statements = [each for statement in tree.body for each in _one_name_each(statement)]
        for statement in statements:
            _without_tuning(statement)
        own = {name for statement in statements for name in _bound(statement)}
        conftests = [folder / "conftest.py" for folder in path.parents if folder.is_relative_to(self._root)]
        fixtures = {name for one in conftests if one.exists() for name in self.prune(one)} - own
        uses = {one: self._uses(one, path) for one in statements}
        while gone := [one for one, used in uses.items() if used is None or used & (removed | fixtures)]:
            for statement in gone:
                del uses[statement]
                removed.update(_bound(statement))
        if path.name.startswith("test_") and any(_is_autouse(one) and one not in uses for one in statements):
            uses = {
                one: used for one, used in uses.items() if not _is_test(one)
            }  # they have lost their setup
        tree.body = list(uses)
        path.write_text(ast.unparse(tree))
        return removed

    def _uses(self, statement: ast.stmt, path: Path) -> set[str] | None:
        """Return the names that a statement uses, or None if it depends on something internal."""
        used, local = set(), set()
        for node in ast.walk(statement):
            match node:
                case ast.Import(names) if any(_is_internal_module(one.name) for one in names):
                    return None
                case ast.ImportFrom(module, names) if module and not self._keeps(node, module, names, path):
                    return None
                case ast.Constant(str(text)) if _INTERNAL_OBJECT.fullmatch(text):
                    return None
                case ast.Name(name, ast.Store()):
                    local.add(name)
                case ast.Name(name) | ast.arg(name):
                    used.add(name)
                case ast.Call(ast.Attribute(_, "usefixtures" | "getfixturevalue"), arguments):
                    used.update(one.value for one in arguments if isinstance(one, ast.Constant))
        parameters = {node.arg for node in ast.walk(statement) if isinstance(node, ast.arg)}
        return used - (local - parameters) if isinstance(statement, ast.FunctionDef) else used

    def _keeps(self, node: ast.ImportFrom, module: str, names: list[ast.alias], path: Path) -> bool:
        if module.startswith(PACKAGE):
            homes = {self._home(module, one.name) for one in names}
            if len(names) == 1 and None not in homes:
                node.module = homes.pop()
            return None not in homes
        for base in (self._root, path.parent):
            location = base.joinpath(*module.split("."))
            if (source := location.with_suffix(".py")).exists():
                return self.prune(source).isdisjoint(one.name for one in names)
            if location.is_dir():  # a helper that is imported whole must be whole
                return not any(self.prune(location / f"{one.name}.py") for one in names)
        return not _is_internal_module(module)

    def _home(self, module: str, name: str) -> str | None:
        """Return the documented module of an imported name; None if it is internal."""
        if (home := self._public.get(name)) is None or home == module:
            return home
        try:
            imported, public = (getattr(importlib.import_module(one), name) for one in (module, home))
        except (ImportError, AttributeError):  # moved, or the public name is gone, which the test must show
            return home
        return home if imported is public else None


def _without_tuning(statement: ast.stmt) -> None:
    """Take the patches of internals out of an autouse fixture. Its tests may need the rest."""
    if _is_autouse(statement):
        for node in ast.walk(statement):
            match node:
                case ast.Expr(ast.Call(_, [ast.Constant(str(text)), *_])) if _INTERNAL_OBJECT.fullmatch(text):
                    node.value = ast.Constant(None)


def _is_autouse(statement: ast.stmt) -> bool:
    return any("autouse=True" in ast.unparse(one) for one in getattr(statement, "decorator_list", ()))


def _is_test(statement: ast.stmt) -> bool:
    return getattr(statement, "name", "").lower().startswith("test")


def _is_internal_module(name: str) -> bool:
    return name.startswith(f"{PACKAGE}.") or name.partition(".")[0] in ("benchmarks", "docgen")


def _one_name_each(statement: ast.stmt) -> Iterator[ast.stmt]:
    if isinstance(statement, ast.ImportFrom):
        yield from (ast.ImportFrom(statement.module, [one], statement.level) for one in statement.names)
    else:
        yield statement


def _bound(statement: ast.stmt) -> set[str]:
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return {statement.name}
    names = set()
    for node in ast.walk(statement):
        match node:
            case ast.alias(name, alias):
                names.add(alias or name.partition(".")[0])
            case ast.Name(name, ast.Store()) if not isinstance(statement, ast.Expr):
                names.add(name)
    return names
