"""Calls of the password callback."""

import threading
from typing import Any

import pytest

from quorate import Pool, Unavailable
from quorate._password import _MAXIMUM_CALLS, PasswordError, PasswordSource


@pytest.mark.parametrize("result", [None, b"secret", "", "secret\0", "secret\n", "secret\ud800"])
def test_an_unusable_password_is_reported_without_its_text(result: Any) -> None:
    with pytest.raises(PasswordError, match=r"callback failed: it must return one line of text$"):
        PasswordSource(lambda: result, 30).fetch()


def test_calls_that_hang_are_limited_in_time_and_number() -> None:
    released = threading.Event()
    source = PasswordSource(lambda: str(released.wait(60)), 0.001)
    try:
        for _ in range(_MAXIMUM_CALLS):
            with pytest.raises(PasswordError, match="no answer within"):
                source.fetch()
        with pytest.raises(PasswordError, match="earlier calls have not returned"):
            source.fetch()
    finally:
        released.set()


def test_a_pool_without_a_password_does_not_start() -> None:
    def fail() -> str:
        raise RuntimeError("no provider")

    with pytest.raises(Unavailable, match="callback failed: RuntimeError: no provider"):
        Pool("host=127.0.0.1 port=1", password_callback=fail)
