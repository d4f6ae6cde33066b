"""Debezium's engine in a child process, and a sink that applies and checks its events."""

import json
import os
import subprocess
import threading
from collections import defaultdict
from pathlib import Path
from typing import IO, Any

from nodes import wait_for
from workload import PATIENCE_SECONDS, TABLES, Row, Tables, assert_equal

SLOT = "debezium"
CRASHED = 9
JAVA = (
    *("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"),
    *("-Dlog4j2.simplelogLevel=INFO", "-Dlog4j2.simplelogShowdatetime=true"),
)
SETTINGS = {
    "name": "test",
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "plugin.name": "pgoutput",
    "database.hostname": "127.0.0.1",
    "database.user": "admin",
    "database.dbname": "postgres",
    "topic.prefix": "test",
    # TRUNCATE is skipped by default.
    "skipped.operations": "none",
    "tombstones.on.delete": "false",
    "converter.schemas.enable": "false",
    # Offsets are stored in the middle of transactions.
    "max.batch.size": "500",
    "offset.flush.interval.ms": "0",
    "internal.task.management.timeout.ms": f"{PATIENCE_SECONDS}000",
    # Shorter waits than the defaults, with about the same total.
    "poll.interval.ms": "100",
    "status.update.interval.ms": "1000",
    "retriable.restart.connector.wait.ms": "1000",
    "slot.retry.delay.ms": "1000",
    "slot.max.retries": "60",
}


class Sink:
    """Applies events in the order of their arrival, which includes repeated ones."""

    def __init__(self) -> None:
        self.tables: Tables = {table: {} for table in TABLES}
        self.events = self.snapshot_rows = 0
        # The highest version of each row, and its LSN.
        self._newest: dict[tuple[str, int], tuple[float, int]] = {}
        self._misordered: list[str] = []
        self._marked: dict[int, set[tuple[str, int]]] = defaultdict(set)
        self._expected: dict[int, int] = {}

    def apply(self, event: dict[str, Any]) -> None:
        self.events += 1
        table, lsn, operation = event["source"]["table"], event["source"]["lsn"], event["op"]
        self.snapshot_rows += operation == "r"
        if operation == "t":
            self.tables[table].clear()
        elif operation == "d":
            key = event["before"]["id"]
            self.tables[table].pop(key, None)
            self._check_order((table, key), float("inf"), lsn)
        else:
            key = event["after"].pop("id")
            row = self.tables[table][key] = Row(**event["after"])
            if operation != "r":
                self._check_order((table, key), row.version, lsn)
                self._marked[row.mark].add((table, key))
            if operation != "r" and table == "entries":
                self._expected[key] = row.version

    def _check_order(self, row: tuple[str, int], version: float, lsn: int) -> None:
        """Some sinks keep the version of a row that has the highest LSN."""
        newest, newest_lsn = known = self._newest.get(row, (-1, 0))
        if (version > newest, version == newest) != (lsn > newest_lsn, lsn == newest_lsn):
            self._misordered.append(f"{row}: {version, lsn} after {known}")
        self._newest[row] = max(known, (version, lsn))

    def check(self, source: Tables) -> None:
        assert_equal("Debezium's sink", self.tables, source)
        assert not self._misordered, f"LSNs out of order: {self._misordered[:5]}"
        for mark, count in self._expected.items():
            received = len(self._marked[mark])
            assert received == count, f"transaction {mark} has {received} of {count} changes"


class Debezium:
    def __init__(self, folder: Path, port: int) -> None:
        self.sink = Sink()
        self.log = folder / "debezium.log"
        self._offsets, self._port, self._starts = folder / "debezium.offsets", port, 0
        self.start()

    def start(self) -> None:
        settings = SETTINGS | {
            "slot.name": SLOT,
            "database.port": self._port,
            "offset.storage.file.filename": self._offsets,
            # With heartbeats, an offset can also name the end of a transaction.
            "heartbeat.interval.ms": self._starts % 2 * 500,
        }
        self._starts += 1
        command = [*JAVA, "-cp", os.environ["DEBEZIUM_CLASSPATH"], "PrintChanges"]
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                command + [f"{name}={value}" for name, value in settings.items()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self._reader = threading.Thread(target=self._read, args=(self._process.stdout,))
        self._reader.start()

    def _read(self, output: IO[bytes]) -> None:
        with output:
            for line in output:
                if line.startswith(b'{"before"') and line.endswith(b"\n"):
                    self.sink.apply(json.loads(line))

    def wait_for_entry(self, entry: int) -> None:
        def has_arrived() -> bool:
            assert self._reader.is_alive(), "Debezium has ended"
            return entry in self.sink.tables["entries"]

        wait_for(has_arrived, f"entry {entry} from Debezium", PATIENCE_SECONDS)

    def wait_for_exit(self, code: int) -> None:
        actual = self._process.wait(PATIENCE_SECONDS)
        assert actual == code, f"Debezium ended with {actual}"
        self._reader.join()

    def stop(self) -> None:
        assert self._process.stdin
        self._process.stdin.close()
        self.wait_for_exit(0)

    def crash_in(self, table: str) -> None:
        """Makes the process crash among the next changes of `table`."""
        assert self._process.stdin
        self._process.stdin.write(f"test.public.{table}\n".encode())
        self._process.stdin.flush()

    def start_again_with_a_snapshot(self) -> None:
        self._offsets.unlink()
        self.sink = Sink()
        self.start()

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
