"""The names of a file's columns. Every event repeats them, so without limits a small file could be huge."""

from collections.abc import Sequence

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS

COLUMNS_MAX = 1 << 16
NAME_LENGTH_MAX = 1 << 14
TABLE_COLUMNS_MAX = DEFAULT_LIMITS.attributes_per_event_max
"""A batch of columns may have no more, so a wider file is read as rows."""
REPEATED_NAMES_LENGTH_MAX = 64 << 20


def check_columns(names: Sequence[str]) -> None:
    """Raise `EventError` for too many columns, or a name that is too long."""
    if len(names) > COLUMNS_MAX:
        raise EventError(
            "the file has too many columns",
            seen=len(names),
            limit=COLUMNS_MAX,
            remedy="Check its line ends, or export only the columns that subscriptions use.",
        )
    if len(longest := max(names, key=len, default="")) > NAME_LENGTH_MAX:
        raise EventError(
            f"the column name {longest[:40]!r}... is too long, in characters",
            seen=len(longest),
            limit=NAME_LENGTH_MAX,
            remedy="Check the header's quotes and separator, or shorten the name.",
        )


def column_names(header: Sequence[str], is_lower: bool) -> list[str]:
    """Return the attribute of each column: a second ``amount`` is ``amount_2``. Empty names stay empty."""
    names = [name.lower() for name in header] if is_lower else list(header)
    taken, numbers = set(names), dict[str, int]()
    for i, name in enumerate(names):
        if name and name in numbers:
            while names[i] in taken:
                numbers[name] += 1
                names[i] = f"{name}_{numbers[name]}"
            taken.add(names[i])
        numbers.setdefault(name, 1)
    return names


def table_rows_max(names: Sequence[str]) -> int:
    """Return how many rows a table may have, so that it can still be converted to JSON lines at once."""
    return REPEATED_NAMES_LENGTH_MAX // (sum(map(len, names)) + 1) + 1


def column_key(name: str) -> str:
    """Return the member of a rule that a column's name may stand for: ``Valid from`` is ``valid_from``."""
    return name.lower().replace(" ", "_").replace("-", "_")
