"""Flattens a Windows event, given as XML or as one of the JSON renditions of that XML."""

import re
from typing import Any
from xml.etree import ElementTree

from pubsub_cluster.base.errors import EventError

Event = dict[str, Any]

EVENT_START = re.compile(r"<Event[\s>]")
EVENT_END = "</Event>"
_IDENTITY = ("Channel", "EventID", "Provider_Name", "Computer")
# Windows writes control characters into event data, although XML forbids them.
_FORBIDDEN = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]"
    r"|&#(?:x0*(?:[0-8bcefBCEF]|1[0-9a-fA-F])|0*(?:[0-8]|1[124-9]|2[0-9]|3[01]));"
)


def from_xml(text: str) -> Event:
    """Return the fields of one ``<Event>`` element; raises `EventError` if it is malformed."""
    if not EVENT_START.match(text):  # which also rules out a DTD and its entities
        raise EventError("the text is not a Windows event in XML", seen=text[:80])
    try:
        tree = _tree(ElementTree.fromstring(_FORBIDDEN.sub("\ufffd", text)))
    except (ElementTree.ParseError, RecursionError) as error:
        raise EventError(
            f"the event is not well-formed XML: {error}",
            seen=text[:80],
            remedy="If it was truncated, raise the size limit of the program that wrote it.",
        ) from None
    return from_tree(as_object(tree))


def from_tree(tree: Event) -> Event:
    """Return the fields of the content of ``Event``. Attributes are named as in ``Provider_Name``."""
    system: Event = {}
    for tag, node in _children(tree.get("System")).items():
        system |= {f"{tag}_{name}": value for name, value in _attributes(node).items()}
        if (value := _text(node)) not in (None, ""):
            system[tag] = value
    for tag, node in as_object(tree.get("System")).items():  # evtx_dump --separate-json-attributes
        if tag.endswith("_attributes"):
            system |= {tag.removesuffix("attributes") + name: each for name, each in as_object(node).items()}
    if "TimeCreated_SystemTime" in system:
        system["TimeCreated"] = system.pop("TimeCreated_SystemTime")
    if message := as_object(tree.get("RenderingInfo")).get("Message"):
        system["Message"] = message
    return merged(system, event_data(tree))


def merged(system: Event, data: Event) -> Event:
    """Combine header and data. The data wins, except in the fields that say where the event is from."""
    return {**system, **data, **{name: system[name] for name in _IDENTITY if system.get(name) is not None}}


def event_data(tree: Event) -> Event:
    """Return the fields under ``EventData`` and ``UserData``; unnamed values are listed as ``Data``."""
    fields: Event = {}
    unnamed: list[Any] = []
    for section in (tree.get("EventData"), *_children(tree.get("UserData")).values()):
        for tag, node in _children(section).items():
            if tag != "Data":
                fields[tag] = _children(node) or _text(node)
                continue
            for item in as_list(node):
                if name := _attributes(item).get("Name"):
                    fields[str(name)] = _text(item)
                else:
                    unnamed += as_list(_text(item))
    return {"Data": unnamed, **fields} if unnamed else fields


def as_object(value: Any) -> Event:
    """Return a JSON object as it is, and an empty one for anything else."""
    return value if isinstance(value, dict) else {}


def as_list(value: Any) -> list[Any]:
    """Return the values of a field that may have none, one or several."""
    return value if isinstance(value, list) else [] if value is None else [value]


def _tree(element: ElementTree.Element) -> Any:
    if not len(element):
        text = element.text or ""
        return {"#attributes": element.attrib, "#text": text} if element.attrib else text
    children: dict[str, list[Any]] = {}
    for child in element:
        children.setdefault(child.tag.rpartition("}")[2], []).append(_tree(child))
    return {tag: nodes[0] if len(nodes) == 1 else nodes for tag, nodes in children.items()}


def _children(node: Any) -> Event:
    return {
        tag: child
        for tag, child in as_object(node).items()
        if not tag.startswith(("#", "@")) and not tag.endswith("_attributes")
    }


def _attributes(node: Any) -> Event:
    members = as_object(node)
    return as_object(members.get("#attributes")) or {
        name[1:]: value for name, value in members.items() if name.startswith("@")
    }


def _text(node: Any) -> Any:
    return node.get("#text", "") if isinstance(node, dict) else node
