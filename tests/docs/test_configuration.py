"""`docs/reference/configuration.md` matches the settings, and its examples work."""

import dataclasses
from pathlib import Path

import pytest

from docgen import configuration
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.cli.config_file import cluster_config, read_settings
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.language.schema import DomainKind, Schema


def test_configuration_page_is_current() -> None:
    assert configuration.main(["--check"]) == 0


@pytest.mark.parametrize("settings", [ClusterConfig, Limits])
def test_every_setting_is_explained(settings: type) -> None:
    meanings = configuration.meanings(settings)
    names = {field.name for field in dataclasses.fields(settings)}
    assert set(meanings) == names
    assert all(text for name, text in meanings.items() if name != "limits")
    page = configuration.render()
    assert all(f"| `{name}` |" in page for name in names)


def test_example_configuration_parses(tmp_path: Path) -> None:
    path = tmp_path / "cluster.toml"
    path.write_text(configuration.EXAMPLE_TOML)
    config = cluster_config(read_settings(path), tmp_path)
    assert (config.shards, config.replicas, config.retune_interval_s) == (2, 1, 60)
    assert config.limits.events_per_batch_max == 10_000
    assert config.schema.names == ("price", "cabin")


def test_each_domain_has_an_example_that_matches() -> None:
    from pubsub_cluster import Engine

    schema = Schema.from_json(configuration.schema_example())
    assert {attribute.domain for attribute in schema.attributes} == set(DomainKind)
    engine = Engine(schema=schema, rows_max=64)
    event = {}
    for declaration, value, expression in configuration.DOMAINS:
        engine.subscribe(expression, id=declaration["name"])
        event[declaration["name"]] = value
    assert engine.publish([event], ids=True).ids_of(0) == [d["name"] for d, _, _ in configuration.DOMAINS]
