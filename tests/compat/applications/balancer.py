"""A round-robin load balancer that records every error which the servers send.

Applications often catch or retry errors, so their own results do not show all of them.
"""

import itertools
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

CANCEL_REQUEST = struct.pack("!i", 80877102)
ENCRYPTION_REQUESTS = (struct.pack("!i", 80877103), struct.pack("!i", 80877104))


@dataclass(frozen=True)
class ServerError:
    sqlstate: str
    message: str
    # The last statement that the connection sent; in a pipeline, an earlier one may have failed.
    statement: str


class Balancer:
    """Listens on a free loopback port and hands each connection to the next of `ports`."""

    def __init__(self, ports: list[int]) -> None:
        self.errors: list[ServerError] = []
        self._ports = itertools.cycle(ports)
        self._ports_by_cancel_key: dict[bytes, int] = {}
        self._cancelled: set[bytes] = set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        _shut_down(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError, struct.error):
            startup = _read_startup(client)
            is_cancel = startup[4:8] == CANCEL_REQUEST
            port = self._ports_by_cancel_key[startup[8:]] if is_cancel else next(self._ports)
            key = startup[8:]
            if is_cancel:
                self._cancelled.add(key)
            with socket.create_connection(("127.0.0.1", port)) as server:
                server.sendall(startup)
                statements = _Statements()
                requests = threading.Thread(
                    target=statements.follow, args=(_forward(client, server),), daemon=True
                )
                requests.start()
                for kind, body in _forward(server, client):
                    if kind == b"K":
                        key = body
                        self._ports_by_cancel_key[key] = port
                    elif kind == b"E":
                        self._record(_parse_error(body, statements.last), key)
                requests.join()

    def _record(self, error: ServerError, cancel_key: bytes) -> None:
        # Whether a client's own cancel request finds a statement running depends on timing.
        if error.sqlstate != "57014" or cancel_key not in self._cancelled:
            self.errors.append(error)


class _Statements:
    """The statement that one connection sent last."""

    def __init__(self) -> None:
        self.last = b""

    def follow(self, messages: Iterator[tuple[bytes, bytes]]) -> None:
        prepared: dict[bytes, bytes] = {}
        for kind, body in messages:
            if kind == b"Q":
                self.last = body[:-1]
            elif kind == b"P":
                name, self.last, _ = body.split(b"\0", 2)
                prepared[name] = self.last
            elif kind == b"B":
                self.last = prepared.get(body.split(b"\0", 2)[1], b"")


def _read_startup(client: socket.socket) -> bytes:
    """Declines encryption, and returns the startup or cancel message."""
    while True:
        header = client.recv(4, socket.MSG_WAITALL)
        body = client.recv(struct.unpack("!i", header)[0] - 4, socket.MSG_WAITALL)
        if body not in ENCRYPTION_REQUESTS:
            return header + body
        client.sendall(b"N")


def _forward(source: socket.socket, target: socket.socket) -> Iterator[tuple[bytes, bytes]]:
    """Copies bytes until either side closes, and yields each message before its end is sent."""
    pending = bytearray()
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while received := source.recv(1 << 16):
            pending += received
            while len(pending) >= 5:
                end = 1 + struct.unpack_from("!i", pending, 1)[0]
                if len(pending) < end:
                    break
                yield bytes(pending[:1]), bytes(pending[5:end])
                del pending[:end]
            target.sendall(received)
    _shut_down(source)
    _shut_down(target)


def _parse_error(body: bytes, statement: bytes) -> ServerError:
    fields = {field[:1]: field[1:].decode(errors="replace") for field in body.split(b"\0")}
    return ServerError(fields[b"C"], fields[b"M"], statement.decode(errors="replace"))


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
