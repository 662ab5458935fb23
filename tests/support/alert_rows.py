"""Alert state as comparable rows."""


def rows_of(alerts):
    return sorted(zip(*(column.tolist() for column in alerts), strict=True))
