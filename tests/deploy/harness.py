"""Processes, polling and HTTP for the deployment tests."""

import http.client
import os
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parents[2]
QUORATE = str(Path(os.environ["QUORATE_BIN"]).resolve())
PSQL = os.environ.get("PSQL", "psql")
TIMEOUT_SECONDS = 120
# Without the caller's QUORATE_*, PG* and proxy variables.
ENVIRONMENT = {"PATH": os.environ["PATH"] + ":/usr/sbin:/sbin", "LC_ALL": "C.UTF-8"}

T = TypeVar("T")


def run(*command: str | Path, env: dict[str, str] | None = None, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, env=ENVIRONMENT | (env or {}), input=stdin, capture_output=True, text=True)
    if done.returncode != 0:
        raise AssertionError(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}")
        time.sleep(0.2)
    return result


def get(host: str, port: int, path: str) -> str | None:
    """The body of a 200 response."""
    connection = http.client.HTTPConnection(host, port, timeout=20)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


class Case(unittest.TestCase):
    """A test with a scratch directory, whose processes end with it. Their logs are printed for a failing run."""

    maxDiff = None

    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.scratch = Path(scratch.name)

    def spawn(self, name: str, *command: str | Path, env: dict[str, str] | None = None) -> subprocess.Popen[bytes]:
        log = self.scratch / f"{name}.log"
        with log.open("a") as file:
            process = subprocess.Popen(
                command, env=ENVIRONMENT | (env or {}), stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )

        def end() -> None:
            process.kill()
            process.wait()
            print(f"--- {name}", *log.read_text().splitlines()[-8:], sep="\n")

        self.addCleanup(end)
        return process


def main() -> None:
    """Runs the tests in network, mount and process namespaces of their own, where default ports and paths are free."""
    if os.getpid() != 1:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        namespaces = ["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *user, *namespaces, sys.executable, "-B", *sys.argv])
    run("ip", "link", "set", "lo", "up")
    for directory in ["/run", "/var/lib"]:
        run("mount", "-t", "tmpfs", "tmpfs", directory)
    unittest.main(buffer=True)
