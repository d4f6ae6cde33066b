"""Calls of the password callback, and the servers that get a token."""

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
import pytest

from quorate import ConfigError, Pool, Unavailable
from quorate._config import Login
from quorate._password import _MAXIMUM_CALLS, PasswordError, PasswordSource

TOKEN = "eyJh.b.c"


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


@pytest.fixture
def impostor() -> Iterator[str]:
    """Yield the settings for a server without TLS that asks for a password, and must get none."""
    received: list[bytes] = []

    def serve() -> None:
        with suppress(OSError):
            while True:
                with listener.accept()[0] as client, suppress(OSError):
                    # Requests for encryption have 8 bytes.
                    while len(client.recv(4096)) == 8:
                        client.sendall(b"N")
                    client.sendall(struct.pack("!cii", b"R", 8, 3))
                    received.append(client.recv(4096))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=serve)
        server.start()
        yield f"host=127.0.0.1 port={listener.getsockname()[1]} user=app"
        listener.shutdown(socket.SHUT_RDWR)
        server.join()
    assert TOKEN.encode() not in b"".join(received)


@pytest.mark.parametrize("mode", ["", "sslmode=allow", "sslmode=prefer", "sslmode=disable"])
def test_a_server_without_tls_gets_no_token(
    impostor: str, mode: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusal = ConfigError if "disable" in mode else Unavailable
    with pytest.raises(refusal, match=r"TLS|SSL"):
        Pool(f"{impostor} {mode}", password_callback=lambda: TOKEN)
    with pytest.raises(refusal, match=r"TLS|SSL"):
        Pool(f"{impostor} {mode} password={TOKEN}")
    monkeypatch.setenv("PGPASSWORD", TOKEN)
    with pytest.raises(refusal, match=r"TLS|SSL"):
        Pool(f"{impostor} {mode}")


def test_an_unverified_server_gets_nothing_from_the_password_file(
    impostor: str, tmp_path: Path
) -> None:
    assert psycopg.pq.version() >= 160_000
    file = tmp_path / "pgpass"
    file.touch(0o600)
    file.write_text(f"*:*:*:*:{TOKEN}")
    with pytest.raises(Unavailable, match="requested a cleartext password"):
        Pool(f"{impostor} passfile={file}")


def test_an_unverified_server_gets_nothing_from_a_service(
    impostor: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "services"
    file.write_text(f"[token]\npassword={TOKEN}\n[strict]\nrequire_auth=scram-sha-256\n[plain]\n")
    monkeypatch.setenv("PGSERVICEFILE", str(file))
    for service, refusal in [("token", "SSL"), ("strict", "scram-sha-256"), ("plain", "!password")]:
        with pytest.raises(Unavailable, match=refusal):
            Pool(f"{impostor} service={service} target_session_attrs=any")


@pytest.mark.parametrize("mode", ["require", "verify-ca"])
def test_only_a_token_raises_the_sslmode(mode: str) -> None:
    for password, expected in [
        (TOKEN, "verify-full"),
        ("ew0K.b." + "c" * 86, "verify-full"),
        ("eyes.only", mode),
        ("ewok.village.7", mode),
    ]:
        login = Login(f"host=a sslmode={mode} password={password}")
        assert f"sslmode={expected}" in login.conninfo(login.seeds[0])
