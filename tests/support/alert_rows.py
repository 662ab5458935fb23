"""Alert state as comparable rows."""


def rows_of(pairs):
    return sorted(zip(*(column.tolist() for column in pairs), strict=True))
