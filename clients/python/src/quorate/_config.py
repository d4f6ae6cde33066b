"""Splits a connection string into seed addresses and the settings that all nodes share."""

import os
import re
from typing import Any, NamedTuple

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from ._errors import ConfigError

_CONNECT_TIMEOUT = 10
# A JSON Web Token has three parts. It begins with the base64 of {", or at least ends with a
# signature. A node accepts none that is shorter than 86 characters.
_TOKEN = re.compile(r"\s*eyJ[^.]*\.[^.]*\.[^.]*|[^.]*\.[^.]*\.[^.]{86,}")
_FIRST_LIBPQ_WITH_REQUIRE_AUTH = 160_000
# Probes use their own connection, so only TCP notices when the network drops a single connection.
_DEFAULTS = {
    "connect_timeout": _CONNECT_TIMEOUT,
    "fallback_application_name": "quorate-python",
    "keepalives_idle": 10,
    "keepalives_interval": 5,
    "tcp_user_timeout": 30_000,
    "target_session_attrs": "any",
}


class Address(NamedTuple):
    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> "Address | None":
        """Parse host:port. Return None if it is malformed or a wildcard such as 0.0.0.0:5432."""
        host, _, port = text.rpartition(":")
        host = host.strip("[]")
        return (
            cls(host, int(port)) if port.isdigit() and host not in ("", "0.0.0.0", "::") else None
        )

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Login:
    """A validated libpq connection string."""

    def __init__(self, conninfo: str, *, has_callback: bool = False) -> None:
        try:
            settings: dict[str, Any] = conninfo_to_dict(conninfo)
        except psycopg.ProgrammingError as error:
            raise ConfigError(str(error).strip()) from None
        hosts = str(settings.pop("host", os.environ.get("PGHOST", ""))).split(",")
        ports = str(settings.pop("port", os.environ.get("PGPORT", ""))).split(",")
        if "hostaddr" in settings or any(not host or host[0] in "/@" for host in hosts):
            raise ConfigError("give at least one TCP host, and no hostaddr")
        if len(ports) not in (1, len(hosts)) or not all(_is_port(port) for port in ports):
            raise ConfigError("give one valid port, or one for each host")
        if settings.get("target_session_attrs", "any") != "any":
            raise ConfigError("the pool chooses writers and readers; remove target_session_attrs")
        pairs = zip(hosts, ports * len(hosts), strict=False)
        self.seeds = [Address(host, int(port or 5432)) for host, port in pairs]
        protection = _token_protection(settings, has_callback=has_callback)
        self._settings: dict[str, Any] = _DEFAULTS | settings | protection

    @property
    def connect_timeout(self) -> float:
        """The configured limit, or the default if it is none."""
        text = str(self._settings["connect_timeout"])
        return (int(text) if text.isdecimal() else 0) or _CONNECT_TIMEOUT

    def conninfo(self, address: Address) -> str:
        return make_conninfo(host=address.host, port=address.port, **self._settings)


def _with_defaults(settings: dict[str, Any]) -> dict[str, str]:
    """Add what libpq takes from the environment and the service file."""
    # Only a connection reads the service. The invalid value ends it before it opens a socket.
    conninfo = make_conninfo(**(settings | {"target_session_attrs": "invalid"}))
    connection = psycopg.pq.PGconn.connect_start(conninfo.encode())
    options = connection.info
    connection.finish()
    return {one.keyword.decode(): os.fsdecode(one.val) for one in options if one.val}


def _token_protection(settings: dict[str, Any], *, has_callback: bool) -> dict[str, str]:
    """Return the settings that keep a token from an unverified server, which could use it."""
    effective = _with_defaults(settings)
    if has_callback or _TOKEN.fullmatch(effective.get("password", "")):
        if settings.get("sslmode") == "disable":
            raise ConfigError(
                "a token or password callback needs verified TLS, not sslmode=disable"
            )
        # libpq would prefer GSSAPI to TLS.
        return {"sslmode": "verify-full", "gssencmode": "disable"}
    # libpq may still find a token in the password file. A node asks for nothing else in cleartext.
    is_verified = effective.get("sslmode") == "verify-full"
    has_own_rule = "require_auth" in effective
    if is_verified or has_own_rule or psycopg.pq.version() < _FIRST_LIBPQ_WITH_REQUIRE_AUTH:
        return {}
    return {"require_auth": "!password"}


def _is_port(text: str) -> bool:
    return not text or (text.isdecimal() and 0 < int(text) < 65_536)
