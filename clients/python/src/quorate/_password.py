"""The application's source of a password or token for each new connection."""

import queue
import threading
from collections.abc import Callable
from typing import Any

import psycopg

from ._transaction import PooledConnection

# A thread cannot be cancelled, so calls that hang are limited in number.
_MAXIMUM_CALLS = 64


class PasswordError(psycopg.OperationalError):
    """The callback gave no password."""


class PasswordSource:
    def __init__(self, callback: Callable[[], str], timeout: float) -> None:
        self._callback = callback
        self._timeout = timeout
        self._calls = threading.BoundedSemaphore(_MAXIMUM_CALLS)
        # Why the latest call failed, if it did.
        self.failure: str | None = None

    def fetch(self) -> str:
        """Call the callback in a thread of its own, and wait for a limited time."""
        results: queue.SimpleQueue[str | PasswordError] = queue.SimpleQueue()
        if self._calls.acquire(blocking=False):
            name = "quorate password"
            threading.Thread(target=self._call, name=name, args=(results,), daemon=True).start()
        else:
            results.put(_failed(f"{_MAXIMUM_CALLS} earlier calls have not returned"))
        try:
            result = results.get(timeout=self._timeout)
        except queue.Empty:
            result = _failed(f"no answer within {self._timeout:g} s")
        if isinstance(result, PasswordError):
            self.failure = str(result)
            raise result
        self.failure = None
        return result

    def _call(self, results: "queue.SimpleQueue[str | PasswordError]") -> None:
        try:
            password = self._callback()
            is_text = isinstance(password, str) and password.isprintable() and password
            results.put(password if is_text else _failed("it must return one line of text"))
        except Exception as error:
            results.put(_failed(f"{type(error).__name__}: {error}"))
        finally:
            self._calls.release()

    def connection_class(self) -> type[PooledConnection]:
        """Return a class whose connections log in with a new password, for psycopg_pool."""
        fetch = self.fetch

        class Connection(PooledConnection):
            @classmethod
            def connect(cls, conninfo: str = "", **options: Any) -> "Connection":
                return super().connect(conninfo, password=fetch(), **options)

        return Connection


def _failed(reason: str) -> PasswordError:
    return PasswordError(f"the password callback failed: {reason}")
