#!/usr/bin/env python3
"""Measures what a commit and a row cost each node, and prints the costs as Markdown tables.

Starts three full nodes and some gateway nodes on this machine, and runs a fixed number of operations. Each figure is the
growth of a counter, less its growth while the cluster is idle for as long. Needs Linux and psycopg 3.
"""

import argparse
import concurrent.futures
import contextlib
import os
import re
import socket
import struct
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import psycopg

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
ROW_BYTES, CLIENTS, FOLLOWERS = 200, 8, 4
MODEL_NODES, MODEL_JOURNALS, COPIES = 64, 4, 3
Counters = dict[str, float]


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def tcp_sockets() -> dict[int, tuple[int, int, int]]:
    """The local port, the bytes sent and the bytes received of each established socket, by inode."""
    found = {}
    request = struct.pack("=BBBxI48x", socket.AF_INET, socket.IPPROTO_TCP, 2, 2)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 4) as diagnostics:
        diagnostics.send(
            struct.pack("=IHHII", 16 + len(request), 20, 0x301, 1, 0) + request
        )
        while True:
            data = diagnostics.recv(1 << 20)
            while data:
                length, kind = struct.unpack_from("=IH", data)
                if kind != 20:
                    return found
                (port,), (inode,), at = (
                    struct.unpack_from(">H", data, 20),
                    struct.unpack_from("=I", data, 84),
                    88,
                )
                while at < length:
                    size, attribute = struct.unpack_from("=HH", data, at)
                    if attribute == 2:  # tcp_info, with tcpi_bytes_acked at offset 120
                        found[inode] = (
                            port,
                            *struct.unpack_from("=QQ", data, at + 4 + 120),
                        )
                    at += (size + 3) & ~3
                data = data[(length + 3) & ~3 :]


class Node:
    def __init__(
        self, stack: contextlib.ExitStack, program: str, *options: str
    ) -> None:
        self.sql, self.http, self.peer = free_port(), free_port(), free_port()
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        command = [
            program,
            "start",
            "--insecure",
            "--data-dir",
            str(self.folder / "data"),
            *options,
        ]
        for name, port in (("sql", self.sql), ("http", self.http), ("node", self.peer)):
            command.append(f"--{name}-addr=127.0.0.1:{port}")
        log = stack.enter_context((self.folder / "log").open("wb"))
        self.process = subprocess.Popen(command, stdout=log, stderr=log)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)
        for _ in range(600):
            with contextlib.suppress(OSError):
                self.get("/readyz")
                return
            time.sleep(0.2)
        raise SystemExit((self.folder / "log").read_text())

    def get(self, path: str) -> str:
        return (
            HTTP.open(f"http://127.0.0.1:{self.http}{path}", timeout=30).read().decode()
        )

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(
            host="127.0.0.1",
            port=self.sql,
            user="admin",
            dbname="postgres",
            autocommit=True,
        )

    def metric(self, name: str) -> float:
        return sum(
            map(
                float,
                re.findall(
                    rf"^{name}(?:{{.*}})? (\S+)$", self.get("/metrics"), re.MULTILINE
                ),
            )
        )

    def counters(self) -> Counters:
        process, sockets, own = Path(f"/proc/{self.process.pid}"), tcp_sockets(), []
        for descriptor in (process / "fd").iterdir():
            with contextlib.suppress(OSError, KeyError, ValueError):
                own.append(
                    sockets[int(os.readlink(descriptor).removeprefix("socket:[")[:-1])]
                )
        own = [one for one in own if one[0] not in (self.sql, self.http)]
        return {
            "wal": self.metric("quorate_journal_written_bytes_total"),
            "applied": self.metric("quorate_storage_written_bytes_total"),
            "syncs": self.metric("quorate_journal_fsyncs_total"),
            "sent": sum(one[1] for one in own),
            "received": sum(one[2] for one in own),
            "cpu": time.clock_gettime(~self.process.pid << 3 | 2)
            * 1e6,  # the CPU clock of the process
        }


def measure(
    nodes: list[Node], operations: int, work: Callable[[], object]
) -> list[Counters]:
    """What each node spends per operation."""

    def growth(work: Callable[[], object]) -> tuple[float, list[Counters]]:
        begun, before = time.monotonic(), [node.counters() for node in nodes]
        work()
        time.sleep(2)
        pairs = zip((node.counters() for node in nodes), before, strict=True)
        grown = [{name: new[name] - old[name] for name in new} for new, old in pairs]
        return time.monotonic() - begun, grown

    seconds, busy = growth(work)
    _, idle = growth(lambda: time.sleep(max(seconds - 2, 0)))
    pairs = zip(busy, idle, strict=True)
    return [
        {name: max(one[name] - rest[name], 0) / operations for name in one}
        for one, rest in pairs
    ]


def repeat(node: Node, statement: str, keys: range, clients: int = CLIENTS) -> None:
    """Runs the statement once for each key."""

    def client(number: int) -> None:
        with node.connect() as connection:
            for key in keys[number::clients]:
                connection.execute(statement, (key * 4096,), prepare=True)

    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        list(pool.map(client, range(clients)))


def mean(spent: list[Counters]) -> Counters:
    return {name: sum(one[name] for one in spent) / len(spent) for name in spent[0]}


def shown(value: float) -> str:
    return f"{float(f'{value:.2g}'):,.{0 if value >= 10 or value < 0.005 else 1 if value >= 1 else 2}f}"


def table(titles: list[str], rows: dict[str, list[float]]) -> str:
    lines = [titles, ["---"] + ["---:"] * (len(titles) - 1)]
    lines += [[name, *map(shown, figures)] for name, figures in rows.items()]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def cost_table(first: str, rows: dict[str, Counters]) -> str:
    titles = [
        first,
        "CPU µs",
        "WAL bytes",
        "bytes applied",
        "WAL syncs",
        "bytes sent",
        "bytes received",
    ]
    names = ["cpu", "wal", "applied", "syncs", "sent", "received"]
    return table(
        titles, {name: [one[column] for column in names] for name, one in rows.items()}
    )


def measure_reads(voters: list[Node], gateway: Node, rows: int, statements: int) -> str:
    keys = "id = any (array(select %s + generate_series(0, 99) * 4096::bigint))"
    every_row = "select max(body) from (select body from item where n >= -%s::bigint offset 1) s"
    scans = range(CLIENTS)
    reads = {
        "point select, per statement": (
            "select body from item where id = %s",
            range(statements),
            statements,
        ),
        "100 keys, per row": (
            f"select max(body) from item where {keys}",
            range(statements // 10),
            statements * 10,
        ),
        "scan that needs each row, per row": (every_row, scans, rows * CLIENTS),
        "scan with a filter, per row": (
            "select id from item where n + 1 = -%s::bigint",
            scans,
            rows * CLIENTS,
        ),
        "scan with an aggregate, per row": (
            "select sum(n) from item where n >= -%s::bigint",
            scans,
            rows * CLIENTS,
        ),
    }
    figures = {}
    for name, (statement, arguments, operations) in reads.items():
        local, remote = (
            measure(
                [*voters, gateway],
                operations,
                lambda n=node, s=statement, a=arguments: repeat(n, s, a),
            )
            for node in (voters[0], gateway)
        )
        holders = sum(one["cpu"] for one in remote[:3])
        figures[name] = [
            local[0]["cpu"],
            remote[3]["cpu"],
            holders,
            remote[3]["received"],
        ]
    titles = [
        "read",
        "local CPU µs",
        "remote: CPU µs on the gateway",
        "on the holders",
        "bytes received",
    ]
    return table(titles, figures)


def model(
    session: Counters, voter: Counters, follower: Counters, feeding: Counters
) -> str:
    """The CPU time that each commit of the whole cluster costs one node."""
    statements = (session["cpu"] - follower["cpu"]) / MODEL_NODES
    plain = follower["cpu"] + statements
    voting = plain + voter["cpu"] / MODEL_JOURNALS
    leading = voting + (MODEL_NODES - COPIES) * feeding["cpu"] / MODEL_JOURNALS
    costs = {
        "votes in no journal": plain,
        "votes in one journal": voting,
        "leads one journal": leading,
    }
    titles = [
        "node",
        "CPU µs per commit of the cluster",
        "commits/s of the cluster per core of this node",
    ]
    return table(titles, {name: [cost, 1e6 / cost] for name, cost in costs.items()})


def run(program: str, commits: int, rows: int) -> list[str]:
    body = f"substr(repeat(md5(random()::text), 7), 1, {ROW_BYTES})"
    insert = f"insert into log values (%s, {body})"
    with contextlib.ExitStack() as stack:
        voters = [Node(stack, program)]
        join = f"--join=127.0.0.1:{voters[0].peer}"
        voters += [Node(stack, program, join) for _ in range(2)]
        gateway = Node(stack, program, join, "--role=gateway")
        time.sleep(10)
        connection = stack.enter_context(voters[0].connect())
        connection.execute(
            "create table item (id bigint primary key, n int, body text)"
        )
        connection.execute("create table log (id bigint primary key, body text)")
        few = measure(
            [*voters, gateway],
            commits,
            lambda: repeat(gateway, insert, range(commits), 1),
        )
        with contextlib.ExitStack() as inner:
            followers = [
                Node(inner, program, join, "--role=gateway", "--ephemeral")
                for _ in range(FOLLOWERS)
            ]
            time.sleep(5)
            many = measure(
                voters + followers,
                commits,
                lambda: repeat(gateway, insert, range(commits, 2 * commits), 1),
            )
            idle_memory = followers[0].metric("process_resident_memory_bytes") / 2**20
            for node in followers:
                node.process.terminate()
                node.process.wait()
        voter, follower, loaded = mean(few[:3]), mean(many[3:]), mean(many[:3])
        feeding = {
            name: max(loaded[name] - voter[name], 0) * 3 / FOLLOWERS for name in voter
        }
        per_commit = {
            "the session's node, without rows or votes": few[3],
            "each of three voters, which hold the row": voter,
            "a node without the row, a vote or the session": follower,
            "the voters together, for each such node": feeding,
        }
        load = f"insert into item select i * 4096::bigint, i, {body} from generate_series(0, {rows - 1}) i"
        spent = measure([*voters, gateway], rows, lambda: connection.execute(load))
        per_row = {
            "the session's node, a voter": spent[0],
            "each other voter": mean(spent[1:3]),
            "a node without the rows": spent[3],
        }
        connection.execute("analyze")
        (stored,) = next(connection.execute("select pg_total_relation_size('item')"))
        reads = measure_reads(voters, gateway, rows, commits)
        memory = {
            "a node without rows or sessions": [idle_memory],
            "the gateway, after all loads": [
                gateway.metric("process_resident_memory_bytes") / 2**20
            ],
            "a voter, after all loads": [
                voters[1].metric("process_resident_memory_bytes") / 2**20
            ],
        }
    return [
        cost_table("node", per_commit),
        f"{cost_table('node', per_row)}\n\n"
        f"Of {rows:,} rows, each then takes {shown(stored / rows)} bytes on a holder, by `pg_total_relation_size`.",
        reads,
        table(["node", "resident MiB"], memory),
        model(few[3], voter, follower, feeding),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="a release build of quorate")
    parser.add_argument("--commits", type=int, default=4000)
    parser.add_argument("--rows", type=int, default=100_000)
    options = parser.parse_args()
    print("\n\n".join(run(options.program, options.commits, options.rows)))


if __name__ == "__main__":
    main()
