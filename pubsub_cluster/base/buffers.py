"""Frees the spare room behind encoded JSON."""


def trimmed(data: bytes | bytearray | memoryview) -> bytes:
    """Return a copy that takes no more memory than its length.

    Use it for results of `orjson.dumps` that are kept or collected. Each holds the encoder's whole buffer:
    4 KiB at least, and up to 65 times its length. `sys.getsizeof` does not show that, and ``bytes(data)``
    returns the same object.
    """
    return b"".join((data, b""))
