"""Modules that are named in strings exist."""

from importlib.util import find_spec

from pubsub_cluster.system import entry_points


def test_every_entry_point_names_a_module() -> None:
    modules = [value for name, value in vars(entry_points).items() if name.endswith("_MODULE")]
    assert modules and [module for module in modules if find_spec(module) is None] == []
