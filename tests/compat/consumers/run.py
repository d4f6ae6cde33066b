"""Third-party consumers follow three nodes through faults, and their sinks must end equal.

All connections go through an endpoint. The steps are the methods that `Scenario.run` lists.
"""

import argparse
import random
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psycopg

from debezium import CRASHED, SLOT, Debezium
from nodes import Endpoint, GlobalDatabase, Node, wait_for
from pgcopydb import Pgcopydb
from rivet import Rivet
from workload import FEWEST_DOCUMENTS, PATIENCE_SECONDS, Workload, create_tables, read_tables

# A killed node's slots are free after the lease. No election should come from a slow machine.
NODE_OPTIONS = ("--lease=3s", "--min-election-timeout=1s")
# The long form has this many faults a minute, of which a third are kills of nodes.
FAULTS_PER_MINUTE = 1
BULK_SECONDS = 40
PROCESS_IDS_PER_NODE = 1_000_000
LOG_LINES_SHOWN = 20


def query(node: Node, sql: str) -> Any:
    """The first value of the result, or None."""
    with node.connect() as connection:
        return (connection.execute(sql).fetchone() or [None])[0]


class Scenario:
    def __init__(self, stack: ExitStack, folder: Path, options: argparse.Namespace) -> None:
        def start(*arguments: str) -> Node:
            node = Node(folder, *NODE_OPTIONS, *arguments)
            stack.callback(node.close)
            return node

        self.began, self.minutes = time.monotonic(), options.minutes
        self.random = random.Random(options.seed)
        self.restarts = self.kills = 0
        self.database = GlobalDatabase(start)
        endpoint = stack.enter_context(Endpoint(self.database.nodes))
        self.url = url = endpoint.url("writer") + "?sslmode=disable"
        with self.database.primary[0].connect() as connection:
            create_tables(connection)
        tick, documents = (0.4, 4_000) if self.minutes else (0.5, FEWEST_DOCUMENTS)
        self.workload = Workload(url, options.seed, tick, documents)
        stack.callback(self.workload.stop)
        self.workload.start()
        self.debezium = Debezium(folder, int(endpoint.listening["writer_addr"].split(":")[1]))
        stack.callback(self.debezium.close)
        self.rivet = Rivet(folder, url)
        self.pgcopydb = Pgcopydb(folder, url, options.target)

    def run(self) -> None:
        self.copy_under_load()
        self.inject_faults()
        self.switch_over()
        self.quiet_period()
        self.fail_over()
        print(f"{self.restarts} restarts of Debezium and {self.kills} kills of nodes")

    def report(self, step: str) -> None:
        commits = ", ".join(f"{count} {kind}" for kind, count in self.workload.commits.items())
        seconds, events = time.monotonic() - self.began, self.debezium.sink.events
        print(f"{seconds:5.0f} s  {step}; commits: {commits}; {events} events", flush=True)

    def await_debezium(self) -> None:
        self.debezium.wait_for_entry(self.workload.add_entry())

    def compare(self, step: str) -> None:
        """The writers must be stopped."""
        self.await_debezium()
        self.rivet.catch_up()
        with psycopg.connect(self.url, autocommit=True) as connection:
            source = read_tables(connection)
        self.debezium.sink.check(source)
        self.rivet.check(source)
        self.report(f"equal after {step}")

    def copy_under_load(self) -> None:
        self.rivet.catch_up()
        self.await_debezium()
        self.report("copied")

    def inject_faults(self) -> None:
        faults: list[Callable[[], None]] = [self.crash_debezium, self.stop_debezium]
        if self.minutes:
            faults = [*faults, self.kill_node] * max(1, self.minutes * FAULTS_PER_MINUTE // 3)
            self.random.shuffle(faults)
        began = time.monotonic()
        for number, fault in enumerate(faults, 1):
            self.keep_writing(until=began + number * self.minutes * 60 / len(faults))
            fault()
            self.await_debezium()
            self.report(fault.__name__)

    def keep_writing(self, until: float) -> None:
        while (left := until - time.monotonic()) > 0:
            self.workload.request_bulk()
            time.sleep(min(left, self.random.uniform(0, 2 * BULK_SECONDS)))
            self.rivet.catch_up()

    def crash_debezium(self) -> None:
        is_in_large = not self.minutes or self.random.random() < 0.7
        self.debezium.crash_in("documents" if is_in_large else "counters")
        self.workload.request_bulk()
        self.debezium.wait_for_exit(CRASHED)
        self.debezium.start()
        self.rivet.kill_after_a_file()
        self.restarts += 1

    def stop_debezium(self) -> None:
        self.debezium.stop()
        self.debezium.start()
        self.restarts += 1

    def serving_node(self) -> Node:
        """The node that streams to Debezium."""
        sql = f"SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{SLOT}'"
        owner = wait_for(lambda: query(self.database.primary[0], sql), "Debezium's stream")
        return next(
            node
            for node in self.database.primary
            if query(node, "SELECT pg_backend_pid()") // PROCESS_IDS_PER_NODE
            == owner // PROCESS_IDS_PER_NODE
        )

    def kill_node(self) -> None:
        """Kills a node, usually Debezium's, around a large transaction and a run of Rivet."""
        node = self.random.choice([*self.database.primary, *[self.serving_node()] * 6])
        self.workload.request_bulk()
        with self.rivet.start():
            time.sleep(self.random.uniform(0, 2))
            node.kill()
        if self.random.random() < 0.5:
            self.await_debezium()
        node.restart()
        self.kills += 1

    def switch_over(self) -> None:
        """There and back under load. Debezium is connected the first time, and lags the second."""
        snapshot_rows = self.debezium.sink.snapshot_rows
        self.database.switch_over()
        self.await_debezium()
        self.debezium.stop()
        self.workload.request_bulk()
        self.workload.add_entry()
        self.database.switch_over()
        self.debezium.start()
        self.restarts += 1
        self.await_debezium()
        self.rivet.catch_up()
        assert self.debezium.sink.snapshot_rows == snapshot_rows, "Debezium has copied again"
        self.report("two switchovers")

    def quiet_period(self) -> None:
        """Kills Debezium's node during a clone, and restarts it with a short limit on slots' age.

        The lowest limit of any node applies. pgcopydb's snapshot lasts through all of this.
        """
        victim = self.serving_node()
        survivor = next(node for node in self.database.primary if node is not victim)
        with self.pgcopydb.snapshot(survivor) as snapshot:
            self.pgcopydb.interrupt(snapshot, victim.kill)
            self.kills += 1
            self.await_debezium()
            self.workload.stop()
            self.compare("restarts and kills")
            self.rivet.configure(is_bounded=False)
            self.rivet.catch_up()
            victim.spawn(f"--max-slot-age={60 if self.minutes else 25}s")
            query(survivor, "SELECT pg_create_logical_replication_slot('unused', 'pgoutput')")
            status = "SELECT wal_status FROM pg_replication_slots WHERE slot_name = 'unused'"
            deadline = time.monotonic() + PATIENCE_SECONDS
            while query(survivor, status) != "lost":
                assert time.monotonic() < deadline, "the unused slot has not been invalidated"
                self.rivet.run()
                time.sleep(2)
            lost = "SELECT array_agg(slot_name) FROM pg_replication_slots WHERE wal_status = 'lost'"
            assert query(survivor, lost) == ["unused"], query(survivor, lost)
            victim.wait_ready()
            self.compare("a quiet period")
            self.pgcopydb.finish(snapshot, "--resume")
        self.report("pgcopydb has resumed")

    def fail_over(self) -> None:
        """Debezium has received a lost commit, and must copy again. Rivet has not, and goes on."""
        standby = self.database.standby[0]
        entry = f"SELECT count(*) FROM entries WHERE id = {self.workload.add_entry()}"
        wait_for(lambda: query(standby, entry), "the standby")
        standby.kill()
        self.workload.start()
        self.await_debezium()
        self.debezium.stop()
        for node in self.database.primary:
            node.kill()
        standby.restart()
        self.database.fail_over()
        self.workload.add_entry()
        self.debezium.start()
        wait_for(
            lambda: "were lost in a failover" in self.debezium.log.read_text(),
            "Debezium's error",
            PATIENCE_SECONDS,
        )
        self.debezium.close()
        query(standby, f"SELECT pg_drop_replication_slot('{SLOT}')")
        self.debezium.start_again_with_a_snapshot()
        self.rivet.configure(is_bounded=True)
        self.copy_under_load()
        with self.pgcopydb.snapshot(self.database.primary[0]) as snapshot:
            self.pgcopydb.finish(snapshot, "--restart", "--drop-if-exists")
        self.workload.stop()
        self.compare("a failover")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--target", required=True, help="URL of a PostgreSQL database for pgcopydb")
    parser.add_argument("--minutes", type=int, default=0, help="length of the long form's faults")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="consumers-"))
    try:
        with ExitStack() as stack:
            Scenario(stack, folder, options).run()
    except (AssertionError, psycopg.Error, subprocess.TimeoutExpired):
        for log in sorted(folder.glob("[!n]*.log")):
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(log.name, *(line[:300] for line in lines), sep="\n    ")
        traceback.print_exc(-4, sys.stdout)
        print(f"The logs are in {folder}. To repeat:")
        print(f"CONSUMERS_MINUTES={options.minutes} SEED={options.seed} tests/run consumers")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
