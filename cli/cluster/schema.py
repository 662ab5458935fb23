"""``schema``: show and extend a cluster's event types, attributes and domains."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pubsub_cluster.cli.common import cluster_options, emit_json, json_option
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.output.render import printable
from pubsub_cluster.cli.output.terminal import echo_lines
from pubsub_cluster.language.timestamps import UNIT_NS

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client
    from pubsub_cluster.language.schema import Attribute, Schema
    from pubsub_cluster.language.schema.event_types import TypeAttribute

KINDS = ("integer", "float", "string", "boolean", "timestamp", "enumerated", "hierarchical")
VALUES_SHOWN = 8


@click.group(cls=CommandGroup)
def schema() -> None:
    """Show or extend the schema of a running cluster.

    You can add domains, attributes, event types, and optional attributes of a type. Nothing can be removed,
    so existing events and subscriptions stay valid.

    To enable event types, start the cluster with a schema that has a "types" key, even an empty list:
    {"types": []}. Each event then names one or more types in `event_type` and is validated against them.

    \b
    Example:
      pubsub-cluster schema show
      pubsub-cluster schema add-domain category hierarchical --value dining/table --value dining/chair
      pubsub-cluster schema add-attribute kind --domain category
      pubsub-cluster schema add-type furniture --mandatory kind
    """


@schema.command()
@cluster_options
@json_option
def show(connect: Callable[[], Client], as_json: bool) -> None:
    """Show types, attributes and domains; --json gives a schema file.

    \b
    Example:
      pubsub-cluster schema show
      pubsub-cluster schema show --json > schema.json
    """
    with connect() as client:
        _print_result(client.schema_show(), as_json)


@schema.command("add-domain")
@click.argument("name")
@click.argument("kind", type=click.Choice(KINDS))
@click.option(
    "--value", "values", multiple=True, help="Enumerated value (in order) or hierarchy path; repeatable."
)
@click.option("--ordered", is_flag=True, help="Let < <= > >= compare values in the order given.")
@cluster_options
@json_option
def add_domain(
    connect: Callable[[], Client],
    name: str,
    kind: str,
    values: tuple[str, ...],
    ordered: bool,
    as_json: bool,
) -> None:
    """Add the domain NAME, for use in attribute declarations.

    Another domain may have the same values; the name must be new.

    \b
    Example:
      pubsub-cluster schema add-domain size enumerated --value small --value large --ordered
      pubsub-cluster schema add-domain category hierarchical --value dining/table --value bedroom/chair
    """
    from pubsub_cluster.language.schema import Domain, DomainKind

    domain = Domain(name, DomainKind(kind), values, ordered)
    with connect() as client:
        _print_result(client.schema_add_domain(domain), as_json)


@schema.command("add-attribute")
@click.argument("name")
@click.option("--domain", required=True, help="A kind (float, string ...) or the name of an added domain.")
@click.option("--unique", is_flag=True, help="Allow at most one value per event, in every event type.")
@click.option("--unit", type=click.Choice(list(UNIT_NS)), help="Timestamp: unit of numbers [default: us].")
@click.option("--zone", help="Timestamp: zone of times without an offset [default: UTC].")
@cluster_options
@json_option
def add_attribute(
    connect: Callable[[], Client],
    name: str,
    domain: str,
    unique: bool,
    unit: str | None,
    zone: str | None,
    as_json: bool,
) -> None:
    """Declare the attribute NAME.

    \b
    Example:
      pubsub-cluster schema add-attribute price --domain float --unique
      pubsub-cluster schema add-attribute kind --domain category
    """
    with connect() as client:
        _print_result(client.schema_add_attribute(name, domain, unique=unique, unit=unit, zone=zone), as_json)


@schema.command("extend-type")
@click.argument("event_type", metavar="TYPE")
@click.argument("attribute")
@click.option("--multiple", is_flag=True, help="Allow several values per event.")
@cluster_options
@json_option
def extend_type(
    connect: Callable[[], Client], event_type: str, attribute: str, multiple: bool, as_json: bool
) -> None:
    """Add an optional ATTRIBUTE to the event type TYPE.

    \b
    Example:
      pubsub-cluster schema extend-type furniture material --multiple
    """
    with connect() as client:
        _print_result(client.schema_extend_type(event_type, attribute, multiple=multiple), as_json)


@schema.command("add-type")
@click.argument("name")
@click.option("--mandatory", multiple=True, help="An attribute that its events must have; repeatable.")
@click.option("--optional", multiple=True, help="An attribute that its events may have; repeatable.")
@click.option("--multiple", multiple=True, help="An attribute that may have several values; repeatable.")
@cluster_options
@json_option
def add_type(
    connect: Callable[[], Client],
    name: str,
    mandatory: tuple[str, ...],
    optional: tuple[str, ...],
    multiple: tuple[str, ...],
    as_json: bool,
) -> None:
    """Add the event type NAME; its attributes must be declared.

    \b
    Example:
      pubsub-cluster schema add-type furniture --mandatory price --mandatory kind --optional material
      pubsub-cluster schema add-type tagged --optional tag --multiple tag
    """
    with connect() as client:
        _print_result(
            client.schema_add_type(name, mandatory=mandatory, optional=optional, multiple=multiple), as_json
        )


def _print_result(found: Schema, as_json: bool) -> None:
    if as_json:
        emit_json(found.to_json())
    else:
        echo_lines(page(found))


def page(found: Schema) -> str:
    """Format a schema for the terminal."""
    lines = []
    if found.types is None:
        lines.append("Events have no types.")
    else:
        lines.append("Event types:" if found.types.types else "Event types are enabled, but none is defined.")
        for each in found.types.types:
            words = ", ".join(_describe_attribute(item) for item in each.attributes)
            lines.append(f"  {each.name}: {words or 'no attributes'}")
    lines.append("Attributes:" if found.attributes else "No attributes are declared.")
    lines += [f"  {each.name}: {_describe_domain(each)}" for each in found.attributes]
    if found.domains:
        lines.append("Domains:")
        lines += [f"  {each.name}: {_describe_domain(each.attribute(each.name))}" for each in found.domains]
    if found.closed and found.types is None:
        lines.append("Other attributes are refused.")
    return "\n".join(map(printable, lines))


def _describe_attribute(item: TypeAttribute) -> str:
    rules = ["optional"] * item.is_optional + ["multiple"] * item.is_multiple
    return f"{item.name} ({', '.join(rules)})" if rules else item.name


def _describe_domain(attribute: Attribute) -> str:
    words = [str(attribute.domain), *["ordered"] * attribute.ordered, *["unique"] * attribute.unique]
    words += [
        f"{key} {value}" for key, value in (("unit", attribute.unit), ("zone", attribute.zone)) if value
    ]
    if attribute.values:
        shown = ", ".join(attribute.values[:VALUES_SHOWN])
        more = len(attribute.values) - VALUES_SHOWN
        words.append(f"of {shown}" + (f" and {more} more" if more > 0 else ""))
    return ", ".join(words)
