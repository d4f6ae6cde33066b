"""One attempt's transaction, which its body must not end.

A transaction that writes begins with two values for one setting, so the server shows what the body
has done: it is "open" in this transaction, "committed" after its commit, and empty after its
rollback. The server refuses COMMIT while it is "open".
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from psycopg import IsolationLevel
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ._routing import Access

_STATE = "quorate_client.transaction"
_MARK = f"SET {_STATE} = 'committed'; SET LOCAL {_STATE} = 'open'"
# The statement that runs just before COMMIT. It fails if the body has ignored an error; COMMIT
# alone would then roll back without reporting a failure.
_BEFORE_COMMIT = {
    Access.WRITE: f"SELECT pg_current_xact_id()::text, current_setting('{_STATE}'), "
    f"set_config('{_STATE}', '', false), "
    "set_config('idle_in_transaction_session_timeout', '5s', true)",
    Access.READ: "SELECT NULL, 'open'",
}


class _Ended(psycopg.ProgrammingError):
    def __init__(self) -> None:
        super().__init__("a transaction's body must not run COMMIT, ROLLBACK or RESET ALL")


class PooledConnection(psycopg.Connection[Any]):
    """Refuses `commit` and `rollback` in a transaction's body, as psycopg does in its blocks."""

    is_in_body = False

    def commit(self) -> None:
        if self.is_in_body:
            raise _Ended
        super().commit()

    def rollback(self) -> None:
        if self.is_in_body:
            raise _Ended
        super().rollback()


def _cursor(connection: PooledConnection) -> psycopg.Cursor[tuple[Any, ...]]:
    return psycopg.Cursor(connection, row_factory=tuple_row)


def _begin(connection: PooledConnection, access: Access, isolation: IsolationLevel | None) -> str:
    words = ["BEGIN"]
    if level := isolation or connection.isolation_level:
        words.append(f"ISOLATION LEVEL {IsolationLevel(level).name.replace('_', ' ')}")
    if access is Access.READ or connection.read_only:
        words.append("READ ONLY")
    elif connection.read_only is not None:
        words.append("READ WRITE")
    begin = " ".join(words)
    return f"{begin}; {_MARK}" if access is Access.WRITE else begin


def _roll_back(connection: PooledConnection, access: Access) -> bool:
    """Return whether the body is known to have ended the transaction itself."""
    if connection.info.transaction_status == TransactionStatus.IDLE:
        return True
    with suppress(psycopg.Error):
        connection.rollback()
        if access is Access.WRITE:
            state = _cursor(connection).execute(f"SHOW {_STATE}", prepare=False).fetchone()
            return state == ("committed",)
    return False


@contextmanager
def _guarded(connection: PooledConnection, access: Access) -> Iterator[None]:
    try:
        connection.is_in_body = True
        try:
            yield
        finally:
            connection.is_in_body = False
    except BaseException as error:
        if _roll_back(connection, access) or isinstance(error, _Ended):
            # The setting may stay "committed" in this session.
            connection.close()
            if isinstance(error, Exception) and not isinstance(error, _Ended):
                raise _Ended from error
        raise


@contextmanager
def transaction(
    connection: PooledConnection, access: Access, isolation: IsolationLevel | None
) -> Iterator[None]:
    """Commit after the block, which must end with `prepare_commit`.

    psycopg's own block cannot send the setting with BEGIN, which would cost a round trip.
    """
    was_autocommit = connection.autocommit
    connection.autocommit = True
    try:
        _cursor(connection).execute(_begin(connection, access, isolation).encode(), prepare=False)
        with _guarded(connection, access):
            yield
        connection.commit()
    finally:
        if connection.info.transaction_status == TransactionStatus.IDLE:
            connection.autocommit = was_autocommit
        elif not connection.broken:
            connection.close()


def prepare_commit(connection: PooledConnection, access: Access) -> int | None:
    """Check that the body has left the transaction open, and return the id of one that writes."""
    rows = _cursor(connection).execute(_BEFORE_COMMIT[access].encode()).fetchall()
    transaction_id, state, *_ = rows[0]
    if state != "open" or connection.info.transaction_status == TransactionStatus.IDLE:
        raise _Ended
    return int(transaction_id) if transaction_id else None
