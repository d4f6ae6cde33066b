"""The connections to one address: a pool for the application, and one for probes."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg.rows import dict_row
from psycopg_pool import ConnectionPool, PoolClosed

from ._config import Address
from ._password import PasswordSource
from ._routing import Report
from ._transaction import PooledConnection

Connection = psycopg.Connection[Any]

_WORKER_TIMEOUT = 0.25
# psycopg_pool doubles its pause after each failed login, and opens nothing else meanwhile. With
# this limit it gives up early, and the next request starts anew.
_RECONNECT_TIMEOUT = 1.0
_PROBE = """
    SELECT global_id, epoch, cluster_id, cluster_role, lag_seconds, node_id, region, sql_addr,
           reader_addr, ready, is_self, pg_is_in_recovery() AS read_only
    FROM sys.topology
"""


@dataclass(frozen=True)
class NodeOptions:
    max_size: int
    silence_timeout: float
    configure: Callable[[Connection], None] | None
    passwords: PasswordSource | None = None


class Node:
    def __init__(self, conninfo: str, options: NodeOptions) -> None:
        self._conninfo = conninfo
        self._options = options
        self._lock = threading.Lock()
        self._pool: ConnectionPool[PooledConnection] | None = None
        self._is_open = False
        self._borrowers = 0
        self._sockets: set[socket.socket] = set()
        self._probe_connection: Connection | None = None

    @property
    def load(self) -> int:
        """The number of borrowed connections and waiters."""
        return self._borrowers

    @contextmanager
    def connection(self, timeout: float) -> Iterator[PooledConnection]:
        """Lend a connection. Raise PoolClosed if the node fails during the wait."""
        with self._lock:
            if not self._is_open:
                raise PoolClosed
            pool = self._pool = self._pool or self._create_pool()
            self._borrowers += 1
        try:
            connection = pool.getconn(timeout)
            try:
                with self._interruptible(connection):
                    # `interrupt` may have run before the connection was registered.
                    if pool is not self._pool:
                        raise PoolClosed
                    yield connection
            finally:
                pool.putconn(connection)
        finally:
            with self._lock:
                self._borrowers -= 1

    def _create_pool(self) -> ConnectionPool[PooledConnection]:
        passwords = self._options.passwords
        return ConnectionPool(
            self._conninfo,
            connection_class=passwords.connection_class() if passwords else PooledConnection,
            kwargs={"autocommit": True},
            configure=self._options.configure,
            min_size=1,
            max_size=self._options.max_size,
            reconnect_timeout=_RECONNECT_TIMEOUT,
            num_workers=2,
            open=True,
        )

    @contextmanager
    def _interruptible(self, connection: Connection) -> Iterator[None]:
        # Duplicate the socket, because libpq may close its file descriptor and the OS may then
        # reuse the number.
        with socket.socket(fileno=socket.dup(connection.fileno())) as duplicate:
            with self._lock:
                self._sockets.add(duplicate)
            try:
                yield
            finally:
                with self._lock:
                    self._sockets.discard(duplicate)

    def open(self) -> None:
        with self._lock:
            self._is_open = True

    def close(self) -> None:
        """Close the idle connections and fail the waiters. Borrowed connections stay open."""
        with self._lock:
            pool, self._pool, self._is_open = self._pool, None, False
        if pool is not None:
            # Close the pool in a background thread: `pool.close` first waits for its worker
            # threads, which may be stuck in a login, and only then fails its waiters.
            threading.Thread(target=pool.close, args=(_WORKER_TIMEOUT,), daemon=True).start()

    def interrupt(self) -> None:
        """Break the borrowed connections and the probe, so that their statements fail."""
        with self._lock:
            for duplicate in self._sockets:
                with suppress(OSError):
                    duplicate.shutdown(socket.SHUT_RDWR)

    def probe(self, password: str | None) -> Report:
        """Ask the node about itself. Only the node's monitor thread calls this.

        `password` replaces the configured one if the probe needs a new connection.
        """
        connection = self._probe_connection
        is_new = connection is None or connection.closed
        if connection is None or connection.closed:
            connection = psycopg.connect(
                self._conninfo, password=password, autocommit=True, prepare_threshold=None
            )
            self._probe_connection = connection
        with self._interruptible(connection):
            if is_new:
                # With this statement timeout, a node that is waiting for a quorum answers the probe
                # with an error before the silence timeout, and so does not count as silent.
                limit = min(max(int(self._options.silence_timeout * 500), 1), 60_000)
                connection.execute(f"SET statement_timeout = {limit}".encode())
            sent = time.monotonic()
            connection.execute("")
            round_trip = time.monotonic() - sent
            rows = connection.cursor(row_factory=dict_row).execute(_PROBE).fetchall()
        return _parse(rows, round_trip)

    @property
    def is_connected(self) -> bool:
        """Whether the connection for probes is open."""
        return self._probe_connection is not None and not self._probe_connection.closed

    def end_probes(self) -> None:
        if self._probe_connection is not None:
            self._probe_connection.close()


def _parse(rows: list[dict[str, Any]], round_trip: float) -> Report:
    own = next((row for row in rows if row["is_self"]), None)
    if own is None:
        raise psycopg.OperationalError("the node is missing from sys.topology")
    listed = (
        Address.parse(row[name] or "") for row in rows for name in ("sql_addr", "reader_addr")
    )
    return Report(
        global_id=own["global_id"],
        epoch=own["epoch"],
        cluster_id=own["cluster_id"],
        node_id=own["node_id"],
        role=own["cluster_role"],
        lag_seconds=own["lag_seconds"],
        region=own["region"] or "",
        is_ready=own["ready"],
        is_read_only=own["read_only"],
        listed=frozenset(address for address in listed if address),
        round_trip=round_trip,
        clusters=frozenset(row["cluster_id"] for row in rows),
    )
