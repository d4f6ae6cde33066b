"""The pool, and transactions that are applied exactly once.

A transaction that fails before COMMIT was sent has not committed, and can run again. So the last
statement before COMMIT fetches the transaction's id. If COMMIT then gets no definite answer,
pg_xact_status on any node of the primary gives a final one.

Example: the network drops the COMMIT, and the node does not notice that the client is gone. The
status stays "in progress" until the idle timeout that was set with the id ends the session. Then
it is "aborted", and the body runs again. Had the COMMIT arrived, the status would be "committed",
and the body's first result would be returned.
"""

import inspect
import itertools
import math
import os
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from enum import Enum, auto
from typing import Generic, TypeVar

import psycopg
from psycopg import IsolationLevel
from psycopg.rows import scalar_row
from psycopg_pool import PoolClosed, PoolTimeout

from ._cluster import Cluster, summary
from ._config import Address, Login
from ._errors import ConfigError, OutcomeUnknown, RetriesExhausted, Unavailable
from ._node import Connection, NodeOptions
from ._password import PasswordSource
from ._routing import Access, Routing
from ._transaction import PooledConnection, prepare_commit, transaction

T = TypeVar("T")

# An overloaded node answers this too, because it reads only a sys view.
_ROLE = "SELECT cluster_role FROM sys.topology WHERE is_self"
_FIRST_BACKOFF = 0.002
_MAXIMUM_BACKOFF = 0.25
# The pauses after refusals by an overloaded node are much longer, so that retries add little load.
_FIRST_OVERLOAD_BACKOFF = 0.05
_MAXIMUM_OVERLOAD_BACKOFF = 2.0
_STATUS_PAUSE = 0.1
# The limit on read-only errors (25006) for one transaction. Each attempt goes to a node that was
# writable when probed, so repeated errors mean that the role or the body is read-only.
_MAXIMUM_READ_ONLY_ERRORS = 4
_READ_ONLY_PAUSE = 0.1
# psycopg_pool reports no connection errors, so a long wait is interrupted to try another node.
_LONGEST_WAIT_ON_ONE_NODE = 5.0


class _Retry(Enum):
    CONFLICT = auto()
    # The node rejected a write as read-only; its cluster may no longer be the primary.
    READ_ONLY = auto()
    NODE_FAILURE = auto()
    OVERLOAD = auto()


_RETRIES = {
    "40001": _Retry.CONFLICT,
    "40P01": _Retry.CONFLICT,
    "53000": _Retry.OVERLOAD,
    "25006": _Retry.READ_ONLY,
    **dict.fromkeys(["08000", "08006", "08007"], _Retry.NODE_FAILURE),
    **dict.fromkeys(["57P01", "57P02", "57P03", "57P05"], _Retry.NODE_FAILURE),
}


@dataclass
class _Prepared(Generic[T]):
    """A transaction that has reached COMMIT."""

    result: T
    transaction_id: int | None


@dataclass
class _Failure:
    """An attempt that did not commit and can be repeated."""

    retry: _Retry
    address: Address
    error: psycopg.Error


class Pool:
    """Connections to all nodes of a global database. Safe to share between threads.

    The constructor probes the seeds and the nodes that they list, and raises Unavailable if no
    seed accepts the login. It raises ConfigError in a forked process. All times are in seconds.

    Args:
        conninfo: A libpq URL or key=value string. Its hosts are the seeds.
        region: The preferred region. By default, the nodes with the shortest round trip.
        max_lag: Lets standbys serve reads while they lag by no more than this. By default, only the
            primary serves reads, so a read sees every commit that was acknowledged before it began.
        discovery: Whether nodes other than the seeds are used.
        max_size: The number of pooled connections per node.
        timeout: Applies separately to waiting for a connection, to retrying a transaction, and to
            finding the outcome of a lost COMMIT. It does not limit statements.
        probe_interval: The pause between two probes of a node.
        silence_timeout: A node that leaves a probe unanswered this long loses its connections.
        configure: Called with each new pooled connection, for example to set its row factory.
        password_callback: Returns the password or token for each new connection, including those
            for probes. It is called from other threads, also concurrently, and may take up to
            `connect_timeout`. While it fails, the pool goes on with the connections that it has.
            A callback, or a password that is a token, implies `sslmode=verify-full`.
    """

    def __init__(
        self,
        conninfo: str,
        *,
        region: str | None = None,
        max_lag: float | None = None,
        discovery: bool = True,
        max_size: int = 16,
        timeout: float = 60.0,
        probe_interval: float = 0.5,
        silence_timeout: float = 2.0,
        configure: Callable[[Connection], None] | None = None,
        password_callback: Callable[[], str] | None = None,
    ) -> None:
        if max_size < 1:
            raise ConfigError("max_size must be at least 1")
        times = (timeout, probe_interval, silence_timeout)
        if not all(0 < one <= threading.TIMEOUT_MAX for one in times):
            raise ConfigError(
                "timeout, probe_interval and silence_timeout must be positive numbers"
            )
        if max_lag is not None and not max_lag >= 0:
            raise ConfigError("max_lag must not be negative")
        login = Login(conninfo, has_callback=password_callback is not None)
        routing = Routing(login.seeds, region=region, max_lag=max_lag, discovery=discovery)
        self._passwords = (
            PasswordSource(password_callback, login.connect_timeout) if password_callback else None
        )
        options = NodeOptions(max_size, silence_timeout, configure, self._passwords)
        self._timeout = timeout
        self._process_id = os.getpid()
        self._allows_lag = max_lag is not None
        self._cluster = Cluster(login, routing, options, probe_interval)
        try:
            self._cluster.start(timeout)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop the probes and close the connections. Borrowed ones close when they return."""
        # A forked process shares the sockets, and would end its parent's sessions.
        if os.getpid() == self._process_id:
            self._cluster.close()

    def __enter__(self) -> "Pool":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<quorate.Pool {self._cluster.describe()}>"

    @contextmanager
    def writer(self) -> Iterator[Connection]:
        """Lend an autocommit connection to a near node of the primary. Nothing is retried."""
        with self._borrow(Access.WRITE, self._deadline()) as (_, connection):
            yield connection

    @contextmanager
    def reader(self) -> Iterator[Connection]:
        """Lend an autocommit connection to a near reader address, or else to a writer.

        A standby counts as a reader only with `max_lag`.
        """
        with self._borrow(Access.READ, self._deadline()) as (_, connection):
            yield connection

    def transaction(
        self, body: Callable[[Connection], T], *, isolation: IsolationLevel | None = None
    ) -> T:
        """Run `body` in a transaction on the primary, and commit it exactly once.

        **The body may run several times**, after a conflict, a node failure or a switchover, so it
        must have no effects outside the database. The result is that of the run that committed.

        An exception of the body rolls the transaction back. After any Exception but
        OutcomeUnknown, nothing was committed, unless the body itself ran COMMIT or ROLLBACK. That
        raises psycopg.ProgrammingError.
        """
        return self._run(Access.WRITE, body, isolation)

    def read(
        self, body: Callable[[Connection], T], *, isolation: IsolationLevel | None = None
    ) -> T:
        """Run `body` in a read-only transaction on a reader, with the same retries.

        It sees every commit that was acknowledged before the call, unless `max_lag` is set.
        """
        return self._run(Access.READ, body, isolation)

    def committed(self, transaction_id: int) -> bool:
        """Tell whether the transaction with this pg_current_xact_id() committed.

        Either answer is final. Without one within the timeout, raise OutcomeUnknown.
        """
        deadline = self._deadline()
        while True:
            try:
                status = self._status(transaction_id, deadline)
            except (psycopg.Error, OSError, Unavailable) as error:
                reason = summary(error)
            else:
                if status in ("committed", "aborted"):
                    return status == "committed"
                if status is None:
                    raise OutcomeUnknown(transaction_id, "the database no longer has its status")
                reason = f'its status is "{status}"'
            time.sleep(_STATUS_PAUSE)
            if time.monotonic() >= deadline:
                raise OutcomeUnknown(transaction_id, reason)

    def _status(self, transaction_id: int, deadline: float) -> str | None:
        with self._borrow(Access.WRITE, deadline) as (_, connection):
            cursor = psycopg.Cursor(connection, row_factory=scalar_row)
            cursor.execute("SELECT pg_xact_status(%s::text::xid8)", [str(transaction_id)])
            return cursor.fetchone()

    def _deadline(self) -> float:
        return time.monotonic() + self._timeout

    @contextmanager
    def _borrow(
        self, access: Access, deadline: float
    ) -> Iterator[tuple[Address, PooledConnection]]:
        if os.getpid() != self._process_id:
            raise ConfigError("the pool belongs to the parent process; create it after the fork")
        with ExitStack() as stack:
            while True:
                address, node = self._cluster.choose(access, deadline)
                wait = min(max(deadline - time.monotonic(), 0.001), _LONGEST_WAIT_ON_ONE_NODE)
                try:
                    connection = stack.enter_context(node.connection(wait))
                except (PoolClosed, PoolTimeout):
                    failure = self._passwords and self._passwords.failure
                    cause = f"no free connection ({failure or 'psycopg.pool logs failed logins'})"
                else:
                    must_be_current = access is Access.READ and not self._allows_lag
                    objection = _objection_to_reading(connection) if must_be_current else None
                    if objection is None:
                        break
                    connection.close()
                    stack.close()
                    self._cluster.suspect(address, objection)
                    cause = "no suitable node is available"
                if time.monotonic() >= deadline:
                    raise Unavailable(f"{cause}: {self._cluster.describe()}")
            try:
                yield address, connection
            finally:
                if connection.broken:
                    self._cluster.suspect(address, "a connection was lost")

    def _run(
        self, access: Access, body: Callable[[Connection], T], isolation: IsolationLevel | None
    ) -> T:
        deadline = math.inf
        read_only_errors = 0
        backoff, overload_backoff = _FIRST_BACKOFF, _FIRST_OVERLOAD_BACKOFF
        attempts = itertools.count(1)
        while isinstance(outcome := self._attempt(access, body, isolation), _Failure):
            attempt, pause = next(attempts), backoff * random.random()
            if outcome.retry is _Retry.READ_ONLY:
                read_only_errors += 1
                if access is Access.READ or read_only_errors > _MAXIMUM_READ_ONLY_ERRORS:
                    raise outcome.error
                pause += _READ_ONLY_PAUSE * read_only_errors
            if outcome.retry is _Retry.OVERLOAD:
                pause = overload_backoff * random.uniform(0.5, 1)
                overload_backoff = min(overload_backoff * 2, _MAXIMUM_OVERLOAD_BACKOFF)
            elif outcome.retry is not _Retry.CONFLICT:
                self._cluster.suspect(outcome.address, summary(outcome.error))
            deadline = min(deadline, self._deadline())
            if time.monotonic() >= deadline:
                raise RetriesExhausted(attempt, summary(outcome.error)) from outcome.error
            time.sleep(pause)
            backoff = min(backoff * 2, _MAXIMUM_BACKOFF)
        return outcome.result

    def _attempt(
        self, access: Access, body: Callable[[Connection], T], isolation: IsolationLevel | None
    ) -> "_Prepared[T] | _Failure":
        prepared: _Prepared[T] | None = None
        with self._borrow(access, self._deadline()) as (address, connection):
            try:
                with transaction(connection, access, isolation):
                    prepared = _prepare(connection, access, body)
                return prepared
            except psycopg.Error as caught:
                error, is_lost = caught, connection.broken
        retry = _RETRIES.get(error.sqlstate or "")
        if is_lost and (prepared or (not error.sqlstate and _is_operational(error))):
            retry = retry or _Retry.NODE_FAILURE
        is_violation = (error.sqlstate or "").startswith("23")
        proves_abort = is_violation or retry in (_Retry.CONFLICT, _Retry.READ_ONLY)
        in_doubt = None if proves_abort else prepared
        if in_doubt and in_doubt.transaction_id and self.committed(in_doubt.transaction_id):
            return in_doubt
        if retry is None:
            raise error
        return _Failure(retry, address, error)


def _objection_to_reading(connection: Connection) -> str | None:
    """Ask whether the primary has changed since the last probe.

    A former primary refuses writes, but answers reads.
    """
    try:
        cursor = psycopg.Cursor(connection, row_factory=scalar_row)
        role = cursor.execute(_ROLE).fetchone()
        # This sends nothing, unless the application has turned autocommit off.
        connection.commit()
    except psycopg.Error as error:
        return summary(error)
    return None if role == "primary" else "it is no longer part of the primary"


def _is_operational(error: psycopg.Error) -> bool:
    return isinstance(error, psycopg.OperationalError)


def _prepare(
    connection: PooledConnection, access: Access, body: Callable[[Connection], T]
) -> _Prepared[T]:
    result = body(connection)
    if inspect.iscoroutine(result) or inspect.isgenerator(result):
        result.close()
        raise TypeError("a transaction's body must finish its work before it returns")
    return _Prepared(result, prepare_commit(connection, access))
