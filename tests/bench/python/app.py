"""An application's SQL on Quorate and on PostgreSQL: speed, server CPU time, and equal answers.

Each round sends the same statements to both servers, in alternating order. "speed" is the median
over the rounds of PostgreSQL's elapsed time divided by Quorate's. "CPU" is the same ratio for the
CPU time of all server processes, including background work. Work that comes minutes later (vacuum,
checkpoints, garbage collection) is not counted.

All workloads run in optimistic mode, and then on the same data in locking mode.

"plans" and "compilations" of functions are Quorate's counts per statement, and "allocations" its
count per operation, in optimistic mode. A dash means that the binary does not export the count.
"""

import argparse
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import NamedTuple
from urllib.request import ProxyHandler, build_opener

from psycopg import pq
from psycopg.conninfo import make_conninfo
from psycopg.pq.abc import PGconn, PGresult

import rows
from servers import Server, add_arguments, from_arguments
from workloads import CHECKS, WORKLOADS, Draws, Kind, Statement

MODES = ("optimistic", "locking")
SETTLE_SECONDS_AFTER_LOAD = 5
COUNTERS = (
    "quorate_plans_total",
    "quorate_function_compilations_total",
    "quorate_allocations_total",
)

Encoded = tuple[Kind, bytes, list[bytes]]
Answer = tuple[bytes | None, list[list[bytes | None]]]


class Result(NamedTuple):
    speed: float
    cpu: float
    # The table's cells for the COUNTERS.
    counts: list[str]


class Client:
    """Calls libpq directly and leaves results undecoded, so that it takes little of the time."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.names: dict[bytes, bytes] = {}
        self.link = self.connect()

    def connect(self) -> PGconn:
        link = pq.PGconn.connect(self.url.encode())
        if link.status != pq.ConnStatus.OK:
            sys.exit(link.error_message.decode())
        return link

    def run(self, script: list[Encoded]) -> list[PGresult]:
        results = []
        for kind, sql, values in script:
            match kind:
                case "reconnect":
                    self.link.finish()
                    self.link, self.names = self.connect(), {}
                case "prepared":
                    if sql not in self.names:
                        self.names[sql] = b"s%d" % len(self.names)
                        self.link.prepare(self.names[sql], sql)
                    results.append(self.link.exec_prepared(self.names[sql], values))
                case "unnamed":
                    results.append(self.link.exec_params(sql, values))
                case "simple":
                    results.append(self.link.exec_(sql))
        return results


def encode(statement: str | Statement) -> Encoded:
    if isinstance(statement, str):
        return "simple", statement.encode(), []
    kind, sql, values = statement
    return kind, sql.encode(), [str(value).encode() for value in values]


def answer(result: PGresult) -> Answer:
    if result.status == pq.ExecStatus.FATAL_ERROR:
        sys.exit(result.error_message.decode())
    fields = range(result.nfields)
    values = [[result.get_value(row, field) for field in fields] for row in range(result.ntuples)]
    return result.command_status, values


def compare(script: list[Encoded], answers: list[list[Answer]]) -> None:
    sent = (statement for statement in script if statement[0] != "reconnect")
    for (_, sql, values), ours, theirs in zip(sent, *answers, strict=True):
        if ours != theirs:
            sys.exit(f"different answers to {sql.decode()} with {values}:\n{ours}\n{theirs}")


def cpu_ratio(servers: list[Server], before: list[float]) -> float:
    ours, theirs = (one.cpu_seconds() - start for one, start in zip(servers, before, strict=True))
    return theirs / ours


def read_counters(url: str) -> dict[str, float]:
    with build_opener(ProxyHandler({})).open(url, timeout=30) as response:
        lines = (line.partition(" ") for line in response.read().decode().splitlines())
    return {name: float(value) for name, _, value in lines if name in COUNTERS}


def counts_since(url: str, before: dict[str, float], statements: int, operations: int) -> list[str]:
    # Reading the metrics allocates too. The second read shows how much.
    after, again = read_counters(url), read_counters(url)
    cells = []
    for name, units, digits in zip(
        COUNTERS, (statements, statements, operations), (2, 2, 0), strict=True
    ):
        if name in after:
            increase = after[name] - before.get(name, 0) - (again[name] - after[name])
            cells.append(f"{max(increase, 0) / units:,.{digits}f}")
        else:
            cells.append("-")
    return cells


def load(servers: list[Server]) -> None:
    """Creates and fills the tables."""
    tables = [
        (target, "".join("\t".join(map(str, row)) + "\n" for row in contents))
        for target, contents in rows.tables(Random(0))
    ]
    for server in servers:
        with server.connect() as link:
            link.execute(Path(__file__).with_name("schema.sql").read_bytes())
            for target, lines in tables:
                with link.cursor().copy(f"copy {target} from stdin") as copy:
                    copy.write(lines)
            link.execute("vacuum analyze")
    time.sleep(SETTLE_SECONDS_AFTER_LOAD)


def measure(servers: list[Server], metrics: str, name: str, mode: str, rounds: int) -> Result:
    make, operations, count = WORKLOADS[name]
    # PostgreSQL accepts the setting and ignores it.
    options = f"-c TimeZone=UTC -c quorate.concurrency={mode}"
    urls = [make_conninfo(server.url, options=options) for server in servers]
    clients = [[Client(url) for _ in range(count)] for url in urls]
    draws, speeds = Draws(f"{name}{MODES.index(mode)}"), []
    statements = 0
    with ThreadPoolExecutor(count) as pool:
        for number in range(rounds + 1):
            # Round 0 warms up.
            if number == 1:
                counters, statements = read_counters(metrics), 0
                before = [server.cpu_seconds() for server in servers]
            scripts = []
            for client in range(count):
                draws.client = client
                made = (make(draws) for _ in range(operations // count))
                scripts.append([encode(statement) for one in made for statement in one])
            seconds = [0.0, 0.0]
            answers: list[list[Answer]] = [[], []]
            for side in number % 2, 1 - number % 2:
                start = time.perf_counter()
                results = list(pool.map(Client.run, clients[side], scripts))
                seconds[side] = time.perf_counter() - start
                answers[side] = [answer(result) for part in results for result in part]
            compare([statement for script in scripts for statement in script], answers)
            statements += len(answers[0])
            speeds.append(seconds[1] / seconds[0])
    # Quorate stores its pages soon after the writes stop, and that work belongs to the workload.
    answer(clients[0][0].link.exec_(b"checkpoint"))
    speed, cpu = statistics.median(speeds[1:]), cpu_ratio(servers, before)
    counts = counts_since(metrics, counters, statements, operations // count * count * rounds)
    print(f"{mode} {name}: speed {speed:.2f}, CPU {cpu:.2f}, counts", *counts, file=sys.stderr)
    return Result(speed, cpu, counts)


def summary(ratios: dict[str, float]) -> str:
    lowest = min(ratios, key=ratios.__getitem__)
    mean = statistics.geometric_mean(ratios.values())
    median, least = statistics.median(ratios.values()), ratios[lowest]
    return f"geometric mean **{mean:.2f}**, median {median:.2f}, lowest {least:.2f} (`{lowest}`)"


def report(results: dict[str, dict[str, Result]], names: list[str]) -> None:
    print(
        "| name | one operation | speed | CPU | speed, locking | CPU, locking "
        "| plans per statement | compilations per statement | allocations |"
    )
    print("| --- " * 9 + "|")
    for name in names:
        modes = [results[mode][name] for mode in MODES]
        cells = " | ".join([f"{one.speed:.2f} | {one.cpu:.2f}" for one in modes] + modes[0].counts)
        print(f"| `{name}` | {WORKLOADS[name].make.__doc__} | {cells} |")
    print()
    for mode, ratios in results.items():
        print(f"- Speed in {mode} mode: {summary({n: r.speed for n, r in ratios.items()})}.")
        print(f"- CPU in {mode} mode: {summary({n: r.cpu for n, r in ratios.items()})}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_arguments(parser)
    parser.add_argument("--metrics", required=True, metavar="URL")
    parser.add_argument("--rounds", type=int, required=True)
    parser.add_argument("names", nargs="*", help="workloads; all by default")
    arguments = parser.parse_args()
    names = list(dict.fromkeys(arguments.names or WORKLOADS))
    if not set(names) <= set(WORKLOADS):
        sys.exit(f"--only takes {', '.join(WORKLOADS)}")
    servers = from_arguments(arguments)
    load(servers)
    results = {
        mode: {n: measure(servers, arguments.metrics, n, mode, arguments.rounds) for n in names}
        for mode in MODES
    }
    checks = list(map(encode, CHECKS))
    compare(checks, [list(map(answer, Client(server.url).run(checks))) for server in servers])
    print(f"{len(names)} workloads, {arguments.rounds} rounds. All answers are equal.\n")
    report(results, names)


if __name__ == "__main__":
    main()
