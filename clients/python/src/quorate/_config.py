"""Splits a connection string into seed addresses and the settings that all nodes share."""

import os
from typing import Any, NamedTuple

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from ._errors import ConfigError

_CONNECT_TIMEOUT = 10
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

    def __init__(self, conninfo: str) -> None:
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
        self._settings: dict[str, Any] = _DEFAULTS | settings

    @property
    def connect_timeout(self) -> float:
        """The configured limit, or the default if it is none."""
        text = str(self._settings["connect_timeout"])
        return (int(text) if text.isdecimal() else 0) or _CONNECT_TIMEOUT

    def conninfo(self, address: Address) -> str:
        return make_conninfo(host=address.host, port=address.port, **self._settings)


def _is_port(text: str) -> bool:
    return not text or (text.isdecimal() and 0 < int(text) < 65_536)
