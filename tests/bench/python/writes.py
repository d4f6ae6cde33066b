"""What an application's writes cost on Quorate and on PostgreSQL, with the work that they defer.

Both systems get the same prepared statements. Quorate's clients are spread over its nodes. The
ratio is PostgreSQL's CPU time divided by Quorate's, summed over all servers, less what they use
when idle. It is counted until old versions are removed, a checkpoint has ended and the servers are
idle again. Neither system runs automatic ANALYZE, and the removal of Quorate's outcomes after a day
is not counted. Afterwards all servers must have equal tables.
"""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from random import Random
from statistics import geometric_mean
from typing import NamedTuple

from app import Client, Encoded, answer, encode
from servers import Server, add_arguments, systems_from_arguments
from write_workloads import COMPARED_COLUMNS, FIRST_ROWS, TABLES, WORKLOADS, Turn, Workload

# A little more than Quorate's version retention, and than the interval of its garbage collection.
PAUSE_SECONDS = 1.2
IDLE_SECONDS = 3
# A server is idle again when it uses at most this much more of a core than before the workloads.
BUSY_SHARE_OF_A_CORE = 0.04
PAUSES_MAX = 500


class Cost(NamedTuple):
    cpu_microseconds: float
    per_second: float


class System:
    """The nodes of Quorate, or a PostgreSQL primary and its standbys."""

    def __init__(self, servers: list[Server], is_quorate: bool) -> None:
        self.servers, self.is_quorate = servers, is_quorate
        self.links = [server.connect() for server in servers]
        for link in self.links:
            link.execute("set timezone = 'UTC'")
        self.idle_cores = 0.0

    def set_up(self) -> None:
        run = self.links[0].execute
        run("create table ticks (n int)")
        for name, (columns, indexes) in TABLES.items():
            run(f"create table {name} ({columns}) with (autovacuum_enabled = false)")
            for index in indexes:
                run(f"create index on {name} ({index})")
        for name, (values, count) in FIRST_ROWS.items():
            run(f"insert into {name} select {values} from generate_series(0, {count - 1}) n")
            run(f"analyze {name}")
        self.remove_old_versions(list(FIRST_ROWS))
        time.sleep(IDLE_SECONDS)
        self.checkpoint()
        time.sleep(IDLE_SECONDS)
        self.idle_cores = self.busy_cores(IDLE_SECONDS)

    def cpu_seconds(self) -> float:
        return sum(server.cpu_seconds() for server in self.servers)

    def busy_cores(self, seconds: float) -> float:
        before, start = self.cpu_seconds(), time.monotonic()
        time.sleep(seconds)
        return (self.cpu_seconds() - before) / (time.monotonic() - start)

    def wait_until_idle(self) -> None:
        most = self.idle_cores + BUSY_SHARE_OF_A_CORE * len(self.servers)
        if all(self.busy_cores(PAUSE_SECONDS) > most for _ in range(PAUSES_MAX)):
            sys.exit("the servers do not become idle")

    def remove_old_versions(self, tables: list[str]) -> None:
        if self.is_quorate:
            # Versions expire by the timestamp of the last commit.
            time.sleep(PAUSE_SECONDS)
            self.links[0].execute("insert into ticks values (1)")
            time.sleep(PAUSE_SECONDS)
        else:
            self.links[0].execute(f"vacuum (truncate false) {', '.join(tables)}")

    def checkpoint(self) -> None:
        self.links[0].execute("checkpoint")
        if not self.is_quorate:
            # A standby can store its pages only when it has replayed the primary's checkpoint.
            end = self.links[0].execute("select pg_current_wal_flush_lsn()").fetchone()
            lagging = "select from pg_stat_replication where replay_lsn < %s"
            while self.links[0].execute(lagging, end).rowcount:
                time.sleep(PAUSE_SECONDS / 10)
        for link in self.links[1:]:
            link.execute("checkpoint")

    def measure(self, workload: Workload, scripts: list[list[Encoded]], operations: int) -> Cost:
        writable = self.servers if self.is_quorate else self.servers[:1]
        clients = [Client(writable[at % len(writable)].url) for at in range(workload.clients)]
        with ThreadPoolExecutor(workload.clients) as pool:
            before, start = self.cpu_seconds(), time.monotonic()
            results = list(pool.map(Client.run, clients, scripts))
            seconds = time.monotonic() - start
        for result in (result for part in results for result in part):
            if result.command_tuples == 0 or answer(result)[0] == b"ROLLBACK":
                sys.exit(f"a statement has changed no row: {result.command_status!r}")
        self.remove_old_versions(workload.tables)
        self.wait_until_idle()
        self.checkpoint()
        self.wait_until_idle()
        used = self.cpu_seconds() - before - self.idle_cores * (time.monotonic() - start)
        for client in clients:
            client.link.finish()
        return Cost(used * 1e6 / operations, operations / seconds)

    def digests(self, table: str) -> set[tuple[object, ...] | None]:
        row = f"row({COMPARED_COLUMNS.get(table, 't.*')})::text"
        sql = f"select count(*), sum(('x' || left(md5({row}), 8))::bit(32)::int) from {table} t"
        return {link.execute(sql).fetchone() for link in self.links}


def compare(systems: list[System], name: str, scale: float) -> float:
    """Runs one workload on both systems, prints its row, and returns its ratio."""
    workload, random = WORKLOADS[name], Random(name)
    count = max(int(workload.operations * scale) // workload.clients, 1)
    scripts = []
    for client in range(workload.clients):
        turns = (Turn(random, client, workload.clients, number) for number in range(count))
        scripts.append([encode(statement) for turn in turns for statement in workload.make(turn)])
    ours, theirs = (one.measure(workload, scripts, count * workload.clients) for one in systems)
    for table in workload.tables:
        if len(systems[0].digests(table) | systems[1].digests(table)) > 1:
            sys.exit(f"the servers have different rows in {table}")
    ratio = theirs.cpu_microseconds / ours.cpu_microseconds
    pairs = " | ".join(
        f"{one:,.0f} | {other:,.0f}" for one, other in zip(theirs, ours, strict=True)
    )
    print(f"| `{name}` | {workload.operation} | {workload.clients} | {ratio:.2f} | {pairs} |")
    return ratio


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_arguments(parser)
    parser.add_argument("--scale", type=float, required=True)
    parser.add_argument("names", nargs="*")
    arguments = parser.parse_args()
    if not set(arguments.names) <= set(WORKLOADS):
        sys.exit(f"the workloads are {', '.join(WORKLOADS)}")
    nodes, postgres = systems_from_arguments(arguments)
    systems = [System(nodes, is_quorate=True), System(postgres, is_quorate=False)]
    for system in systems:
        system.set_up()
    print(
        "| name | one operation | clients | ratio | PostgreSQL, CPU µs | Quorate, CPU µs "
        "| PostgreSQL, per second | Quorate, per second |"
    )
    print("| --- " * 8 + "|")
    ratios = {
        name: compare(systems, name, arguments.scale) for name in arguments.names or WORKLOADS
    }
    mean, lowest = geometric_mean(ratios.values()), min(ratios, key=ratios.__getitem__)
    print(f"\nCPU: geometric mean **{mean:.2f}**, lowest {ratios[lowest]:.2f} (`{lowest}`).")
    ours, theirs = (f"{system.idle_cores:.1%}" for system in systems)
    print(f"Idle, Quorate uses {ours} of a core and PostgreSQL {theirs}.")


if __name__ == "__main__":
    main()
