"""Runs applications on three nodes in locking mode, each in an empty database."""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg

from balancer import Balancer, ServerError
from catalog import APPLICATIONS, Application
from nodes import Node, wait_for

HERE = Path(__file__).resolve().parent
TIMEOUT_SECONDS = 900
OUTPUT_LINES_SHOWN = 40
# No node fails here, so an election or an expired lease could only come from a stall of the
# machine. Either loses locks, and the application would get 40001.
NODE_OPTIONS = ("--concurrency=locking", "--min-election-timeout=1min", "--lease=1min")
TABLE_HEAD = (
    "| program | version | use | Quorate | PostgreSQL 16 |\n| --- | --- | --- | --- | --- |\n"
)


@dataclass(frozen=True)
class Result:
    application: Application
    output: str
    # None if the script timed out.
    exit_code: int | None
    errors: list[ServerError]

    @property
    def version(self) -> str:
        lines = (line for line in self.output.splitlines() if line.startswith("version\t"))
        return next(lines, "").removeprefix("version\t")

    @property
    def unexpected(self) -> list[ServerError]:
        expected = set(self.application.expected)
        return [one for one in self.errors if expected.isdisjoint((one.sqlstate, one.message))]

    @property
    def has_passed(self) -> bool:
        return self.exit_code == 0 and not self.unexpected

    def summary(self) -> str:
        if self.has_passed:
            return "works"
        outcome = {0: "completes", None: "times out"}.get(self.exit_code, "fails")
        if not self.unexpected:
            return f"**{outcome}**"
        return f"**{outcome}**; unexpected errors: {count_sqlstates(self.unexpected)}"

    def details(self) -> list[str]:
        lines = self.output.splitlines()[-OUTPUT_LINES_SHOWN:] if self.exit_code != 0 else []
        for error, count in Counter(self.unexpected).most_common(10):
            lines.append(f"{error.sqlstate} ({count}): {error.message}")
            lines.append(f"    in: {' '.join(error.statement.split())[:1000]}")
        return lines


def count_sqlstates(errors: list[ServerError]) -> str:
    counts = Counter(error.sqlstate for error in errors)
    return ", ".join(f"{sqlstate} ({count})" for sqlstate, count in sorted(counts.items()))


def install(item: str) -> str:
    command = [str(HERE.parents[1] / "setup"), "--path", item]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def url(port: int, database: str) -> str:
    return f"postgresql://admin@127.0.0.1:{port}/{database}"


def is_formed(nodes: list[Node]) -> bool:
    """Whether each node sees three voters and the same leader in every journal.

    The nodes rank equally as leaders, so no leader moves after that.
    """
    journals = [
        journal
        for node in nodes
        for journal in json.loads(node.get("/api/v1/status") or "{}").get("journals") or [None]
    ]
    is_settled = all(
        one and one["leader"] and len(one["voters"]) == 3 and not one["is_changing"]
        for one in journals
    )
    return is_settled and len({one["leader"] for one in journals}) == 1


@contextmanager
def three_nodes() -> Iterator[list[int]]:
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        nodes: list[Node] = []
        for zone in "abc":
            join = ["--join", nodes[0].node_addr] if nodes else []
            locality = f"--locality=region=local,zone={zone}"
            nodes.append(Node(Path(folder), *NODE_OPTIONS, locality, *join))
            stack.callback(nodes[-1].close)
            nodes[-1].wait_ready()
        wait_for(lambda: is_formed(nodes), "three voters that agree on their leader")
        yield [node.port for node in nodes]


def run_script(application: Application, database_url: str) -> tuple[str, int | None]:
    packages = install(application.packages)
    # Proxy and PG variables would send connections elsewhere.
    environment = {name: os.environ[name] for name in ("PATH", "TMPDIR") if name in os.environ}
    environment |= {"LANG": "C.UTF-8", "DO_NOT_TRACK": "1", "NODE_PATH": f"{packages}/node_modules"}
    is_javascript = application.is_javascript
    interpreter = "node" if is_javascript else f"{packages}/bin/python"
    script = str(HERE / "programs" / application.script)
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(
            [interpreter, script, database_url, *map(install, application.tools)],
            cwd=folder,
            env=environment | {"HOME": folder},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            exit_code = process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            exit_code = None
        finally:
            # Also ends the servers that the script started.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        output.seek(0)
        return output.read(), exit_code


def run(application: Application, server_name: str, ports: list[int]) -> Result:
    database = "app_" + application.key.replace("-", "_")
    with psycopg.connect(url(ports[0], "postgres"), autocommit=True) as connection:
        connection.execute(f"drop database if exists {database}")
        connection.execute(f"create database {database} {application.database_options}")
    balancer = Balancer(ports)
    started = time.monotonic()
    try:
        output, exit_code = run_script(application, url(balancer.port, database))
    finally:
        balancer.close()
    result = Result(application, output, exit_code, list(balancer.errors))
    print(
        f"{'ok' if result.has_passed else 'FAILED':7} {application.name} on {server_name}, "
        f"{time.monotonic() - started:.0f} s; errors: {count_sqlstates(result.errors) or 'none'}",
        *(f"        {line}" for line in result.details()),
        sep="\n",
        flush=True,
    )
    return result


def write_row(page: Path, result: Result, control: Result) -> None:
    """Replaces one application's row of the page's table, and keeps the others."""
    before, marker, rest = page.read_text().partition(TABLE_HEAD)
    assert marker, f"{page} has no table of applications"
    table, end, after = rest.partition("<!-- end -->")
    rows = {line.split(" | ")[0].removeprefix("| "): line for line in table.splitlines(True)}
    name, use = result.application.name, result.application.use
    rows[name] = (
        f"| {name} | {result.version} | {use} | {result.summary()} | {control.summary()} |\n"
    )
    names = sorted((one.name for one in APPLICATIONS), key=str.lower)
    table = "".join(rows.get(one, f"| {one} | | | not run | not run |\n") for one in names)
    page.write_text(before + marker + table + end + after)


def main() -> int:
    by_key = {application.key: application for application in APPLICATIONS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help=f"some of: {' '.join(by_key)}; all by default")
    parser.add_argument("--ports", type=int, nargs="+", help="use these running local servers")
    parser.add_argument("--control-port", type=int, help="also run on this local PostgreSQL")
    parser.add_argument(
        "--page", type=Path, help="update the rows of this copy of compatibility.md"
    )
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(by_key):
        parser.error(f"unknown applications {' '.join(unknown)}; choose from {' '.join(by_key)}")
    if arguments.page and not arguments.control_port:
        parser.error("--page needs --control-port")
    applications = [by_key[name] for name in arguments.names or by_key]
    # Lets the cleanup run.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    results = []
    with ExitStack() as stack:
        ports = arguments.ports or stack.enter_context(three_nodes())
        for application in applications:
            results.append(run(application, "Quorate", ports))
            if arguments.control_port:
                results.append(run(application, "PostgreSQL", [arguments.control_port]))
            if arguments.page:
                write_row(arguments.page, *results[-2:])
    return 0 if all(result.has_passed for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
