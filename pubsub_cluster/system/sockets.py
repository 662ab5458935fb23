"""What differs between the systems' sockets."""

import _socket  # unlike `socket`, gevent leaves it alone
import os
import stat
import struct

from pubsub_cluster.system.platforms import IS_LINUX, IS_WINDOWS

SOCKET_PATH_SIZE_BYTES_MAX = 107 if IS_LINUX else 103  # `sun_path` without its closing zero
HAS_TCP_INFO = IS_LINUX
LINGER = struct.Struct("HH" if IS_WINDOWS else "ii")


def copy_socket(number: int) -> int:
    """Return a new descriptor for a socket; raises `OSError`."""
    return _socket.dup(number) if IS_WINDOWS else os.dup(number)


def drop_foreign_copy(descriptor: int) -> None:
    """Close a copy of anything but a file: that would end the process's locks on it, such as SQLite's."""
    if IS_WINDOWS or not stat.S_ISREG(os.fstat(descriptor).st_mode):
        _socket.close(descriptor)
