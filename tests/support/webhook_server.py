"""A loopback HTTP server that records requests and gives scripted answers."""

import contextlib
import json
import queue
import ssl
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

WAIT_S_MAX = 60


class Request(NamedTuple):
    path: str
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: WebhookServer

    def do_POST(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.path, headers, self.rfile.read(int(headers["content-length"])))
        respond = self.server.respond
        self.server.requests.put(request)
        answer = respond(request)
        with contextlib.suppress(OSError):
            if isinstance(answer, int):
                answer = [f"HTTP/1.1 {answer} Status\r\nContent-Length: 0\r\n\r\n".encode()]
            else:
                self.close_connection = True
            for part in answer:
                self.wfile.write(part)


class WebhookServer(ThreadingHTTPServer):
    """`respond` returns a status, or the parts of a raw response after which the connection is closed."""

    request_queue_size = 128

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}/hook?key=SECRET"
        self.requests: queue.Queue[Request] = queue.Queue()
        self.respond: Callable[[Request], Any] = lambda request: 200
        self.released = threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *arguments: object) -> None:
        self.released.set()
        self.shutdown()
        self.server_close()

    def server_bind(self) -> None:
        self.socket.bind(self.server_address)  # without the base class's name lookup
        self.server_port = self.socket.getsockname()[1]

    def hang(self, request: Request) -> int:
        """Answer only once `released` is set."""
        self.released.wait(WAIT_S_MAX)
        return 200

    def take(self, count: int) -> list[Request]:
        return [self.requests.get(timeout=WAIT_S_MAX) for _ in range(count)]
