"""What the Python scripts share. Each runs in an empty directory, with a database URL and the
folders of its tools as arguments, and exits with 0 if the application did its job."""

import json
import os
import pwd
import random
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

T = TypeVar("T")

URL = sys.argv[1]
TOOLS = [Path(folder) for folder in sys.argv[2:]]
PORT = urlsplit(URL).port
DATABASE = urlsplit(URL).path.removeprefix("/")
DJANGO_DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": PORT,
        "NAME": DATABASE,
        "USER": "admin",
    }
}
_child_user: dict[str, Any] = {}


def print_version(version: str) -> None:
    print(f"version\t{version}", flush=True)


def in_threads(count: int, work: Callable[[int], T]) -> list[T]:
    with ThreadPoolExecutor(count) as threads:
        return list(threads.map(work, range(count)))


def free_port() -> int:
    """Below the ephemeral range, so that no outgoing connection takes it first."""
    for port in random.sample(range(8000, 9000), 1000):
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port")


def run_children_unprivileged() -> None:
    """Gitea, PgBouncer and PostgreSQL refuse to run as root."""
    if os.geteuid() == 0:
        nobody = pwd.getpwnam("nobody")
        os.chown(".", nobody.pw_uid, nobody.pw_gid)
        _child_user.update(user=nobody.pw_uid, group=nobody.pw_gid, extra_groups=[])


def run(*command: object) -> str:
    arguments = list(map(str, command))
    finished = subprocess.run(arguments, stdout=subprocess.PIPE, text=True, **_child_user)
    assert finished.returncode == 0, finished
    return finished.stdout


@contextmanager
def serving(port: int, *command: object) -> Iterator[None]:
    """Starts a server and waits until it listens. The runner limits the time."""
    with subprocess.Popen(list(map(str, command)), **_child_user) as server:
        try:
            while not _is_listening(port):
                assert server.poll() is None, f"{command[0]} exited with {server.returncode}"
                time.sleep(0.1)
            yield
        finally:
            server.terminate()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def request(method: str, url: str, body: object = None, token: str | None = None) -> Any:
    """Sends and receives JSON. Fails unless the status is 2xx."""
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    content = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(url, content, headers, method=method)) as response:
            return json.load(response)
    except HTTPError as error:
        raise AssertionError(f"{method} {url}: {error.code} {error.read()!r}") from None
