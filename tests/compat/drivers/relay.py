"""A TCP relay in front of a node's SQL port that can cut a connection at its COMMIT."""

import socket
import threading
from collections import defaultdict, deque
from contextlib import suppress
from enum import Enum, auto


class Cut(Enum):
    BEFORE = auto()  # The COMMIT is dropped, and both sides are closed.
    HALF_OPEN = auto()  # The COMMIT is dropped, and the node is not told.
    DURING = auto()  # Both sides are closed while the node commits.
    AFTER = auto()  # The answer is dropped.


# The cuts that the next COMMITs in each database get, on any relay.
pending: dict[str, deque[Cut]] = defaultdict(deque)


class Relay:
    def __init__(self, address: tuple[str, int], target: tuple[str, int]) -> None:
        self._listener = socket.create_server(address)
        self._target = target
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
        with client, suppress(OSError), socket.create_connection(self._target) as node:
            for side in (client, node):
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            is_cut = threading.Event()
            answers = threading.Thread(target=_answer, args=(node, client, is_cut), daemon=True)
            answers.start()
            cut = None
            with suppress(OSError):
                cut = _forward_until_cut(client, node, is_cut)
            if cut is not Cut.AFTER:
                _shut_down(client)
            if cut not in (Cut.AFTER, Cut.HALF_OPEN):
                _shut_down(node)
            answers.join()


def _forward_until_cut(
    client: socket.socket, node: socket.socket, is_cut: threading.Event
) -> Cut | None:
    database = None
    while chunk := client.recv(65_536):
        if database is None and b"database\0" in chunk:
            database = chunk.split(b"database\0")[1].split(b"\0")[0].decode()
        if database and b"COMMIT\0" in chunk:
            with suppress(IndexError):
                cut = pending[database].popleft()
                is_cut.set()
                if cut in (Cut.DURING, Cut.AFTER):
                    node.sendall(chunk)
                return cut
        node.sendall(chunk)
    return None


def _answer(node: socket.socket, client: socket.socket, is_cut: threading.Event) -> None:
    with suppress(OSError):
        while (chunk := node.recv(65_536)) and not is_cut.is_set():
            client.sendall(chunk)
    _shut_down(client)


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
