"""A name server that knows only `alerts.test`. Its arguments are its own address and that name's."""

import socket
import struct
import sys

NAME = b"\6alerts\4test\0"
HEADER_BYTES = 12
TYPE_A, ANSWERED, NO_SUCH_NAME = b"\0\1", 0x8180, 0x8183


def serve(own_address, address):
    # A pointer to the question's name, type A, class IN, a minute to live, and four bytes.
    record = struct.pack("!HHHIH", 0xC000 + HEADER_BYTES, 1, 1, 60, 4) + socket.inet_aton(address)
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((own_address, 53))
        print("ready", flush=True)
        while True:
            query, peer = server.recvfrom(512)
            question = query[HEADER_BYTES : query.index(0, HEADER_BYTES) + 5]
            flags = ANSWERED if question.startswith(NAME) else NO_SUCH_NAME
            count = int(question.startswith(NAME + TYPE_A))
            header = query[:2] + struct.pack("!5H", flags, 1, count, 0, 0)
            server.sendto(header + question + record * count, peer)


if __name__ == "__main__":
    serve(*sys.argv[1:])
