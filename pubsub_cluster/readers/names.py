"""Tells the user about names that differ only in case from those that subscriptions use."""

from collections.abc import Collection

from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.readers.options import ReadOptions

NAMES_SHOWN_MAX = 3
MAPS_SHOWN_MAX = 8


def other_case_note(options: ReadOptions, names: Collection[str]) -> str | None:
    """Return one note for all such `names` of a file."""
    declared = options.schema.names if options.schema else ()
    absent = {name.casefold(): name for name in {*options.attributes, *declared}.difference(names)}
    pairs = {name: meant for name in names if (meant := absent.get(name.casefold()))}
    if not pairs:
        return None
    shown = ", ".join(f"{name!r} is not {meant!r}" for name, meant in list(pairs.items())[:NAMES_SHOWN_MAX])
    more = f", and {len(pairs) - NAMES_SHOWN_MAX} more" if len(pairs) > NAMES_SHOWN_MAX else ""
    used = [*pairs.values(), *(name for name in names if name in options.attributes or name in declared)]
    if all(name == name.lower() for name in used):
        remedy = "Use --lower-names."
    elif options.attributes and len(pairs) <= MAPS_SHOWN_MAX:
        maps = " ".join(f"--map {shell_word(f'{name}={meant}')}" for name, meant in pairs.items())
        remedy = f"Use {maps}."
    else:
        remedy = "Rename them in the file."
    return f"names are case-sensitive: {shown}{more}. {remedy}"
