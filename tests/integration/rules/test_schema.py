"""A schema with event types, extended in a running cluster and stored by it."""

from pathlib import Path

import orjson
import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import CallerError, ProtocolError, SchemaConflictError, StartError
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.cli.main import cli
from pubsub_cluster.client.blocking import run
from pubsub_cluster.language.schema import Attribute, Domain, DomainKind, Schema
from pubsub_cluster.language.schema.extensions import is_extension
from pubsub_cluster.protocol.messages import Op
from tests.support.clusters import next_generation

pytestmark = pytest.mark.cluster
GIVEN = Schema.from_json(
    {
        "attributes": [{"name": "price", "domain": "float"}],
        "types": [{"name": "item", "attributes": [{"name": "price"}]}],
    }
)
ITEM = {"event_type": "item", "price": 1.0}
CHAIR = {"event_type": ["item", "furniture"], "price": 2.0, "kind": "dining/chair"}


def counts(matches: Matches) -> list[int]:
    return [len(found) for found in matches]


def test_extensions_are_global_and_durable(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with (
        Cluster(data_dir=data, shards=2, replicas=1, schema=GIVEN) as cluster,
        cluster.client() as client,
        cluster.client() as other,
    ):
        client.subscribe("price > 0", id="priced")
        client.subscribe('event_type = "furniture"', id="furniture")  # a type that is added later
        with pytest.raises(CallerError, match="'kind' is not declared"):
            client.subscribe('kind UNDER "dining"', id="dining")
        matches = client.publish([ITEM, CHAIR, {"event_type": "item"}], strict=False)
        assert counts(matches) == [1, 0, 0]
        assert sorted(matches.refused) == [1, 2]
        assert "'price', which is mandatory" in matches.refused[2].condition
        before = next_generation(client)
        verified = client.verify()
        assert verified["events"] and verified["matches"] and not verified["differences"]

        client.schema_add_domain(Domain("category", DomainKind.HIERARCHICAL, ("dining/chair", "bedroom")))
        client.schema_add_attribute("kind", "category")
        extended = client.schema_add_type("furniture", mandatory=("kind",))
        assert other.schema_show() == extended
        for name, refused in (("kind", "of this name"), ("furniture", "of this name")):
            with pytest.raises(SchemaConflictError, match=refused):
                other.schema_add_attribute("kind", "float")
            with pytest.raises(SchemaConflictError, match=refused):
                other.schema_add_type(name="furniture", optional=(name,) if name == "kind" else ())
        with pytest.raises(SchemaConflictError, match="by a mandatory attribute"):
            session = other._session
            definition = {"type": "item", "name": "kind", "optional": False}
            run(session.ask(Op.SCHEMA, {"action": "extend_type", "definition": definition}))
        with pytest.raises(ProtocolError, match="unknown schema action"):
            run(other._session.ask(Op.SCHEMA, {"action": "remove_type"}))
        assert other.schema_show() == extended
        other.subscribe('kind UNDER "dining"', id="dining")
        for _ in range(2):  # read by one worker of each shard
            matches = other.publish([ITEM, CHAIR])
            assert counts(matches) == [1, 3] and not matches.refused
        assert next_generation(client) > before
        assert counts(client.publish([ITEM, CHAIR])) == [1, 3]

        shown = CliRunner().invoke(
            cli, ["schema", "extend-type", "item", "kind", "--data", str(data), "--json"]
        )
        assert shown.exit_code == 0, shown.output
        extended = Schema.from_json(orjson.loads(shown.output))
        assert "kind (optional)" in CliRunner().invoke(cli, ["schema", "show", "--data", str(data)]).output
        refused = CliRunner().invoke(cli, ["schema", "extend-type", "item", "kind", "--data", str(data)])
        assert refused.exit_code != 0
    with pytest.raises(StartError, match="different schema"):
        Cluster(data_dir=data, shards=1, replicas=1, schema=Schema((Attribute("price", "float"),))).start()  # type: ignore[arg-type]
    with Cluster(data_dir=data, shards=1, replicas=1, schema=GIVEN) as cluster, cluster.client() as client:
        assert client.schema_show() == extended and is_extension(extended, GIVEN)
        matches = client.publish([ITEM, CHAIR, {**ITEM, "kind": "dining"}])
        assert counts(matches) == [1, 3, 2] and not matches.refused


def test_a_schema_without_types_is_not_extended() -> None:
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        with pytest.raises(SchemaConflictError, match="no event types"):
            client.schema_add_attribute("price", "float")
        assert client.schema_show() == Schema()
        assert not client.publish([{"anything": 1}]).refused
