"""The source's tables, and the writers that change them.

All tables have the same columns. No id is used twice, and each change of a row raises its
`version`. A transaction writes its own number into `mark`, and adds a row to `entries` that
counts the rows it has marked. So a sink can notice a lost change that a later one overwrites.
"""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import psycopg

Connection = psycopg.Connection[Any]
TABLES = ("accounts", "counters", "documents", "entries", "staging")
ACCOUNTS = 100
COUNTERS = 4
WRITERS = 4
# A cluster commits more than 2 MiB as a large transaction.
DOCUMENT_BYTES = 1_000
FEWEST_DOCUMENTS = 2_200
# The ids that one transaction may use.
ID_RANGE = 100_000
# How long a consumer may take for one step. Java can need minutes to start on a busy machine.
PATIENCE_SECONDS = 600
RETRIED = (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction)
# Lost connections, switchovers, conflicts, and nodes that are starting or lack a leader.
EXPECTED_ERRORS = ("08", "25006", "40", "57")


class Row(NamedTuple):
    version: int
    mark: int
    body: str


Tables = dict[str, dict[int, Row]]


def create_tables(connection: Connection) -> None:
    for table in TABLES:
        merge = "WITH (merge = delta)" if table == "counters" else ""
        connection.execute(
            f"CREATE TABLE {table} (id bigint PRIMARY KEY, version bigint DEFAULT 0 {merge},"
            " mark bigint DEFAULT 0, body text DEFAULT 'none')"
        )
    for table, count in (("accounts", ACCOUNTS), ("counters", COUNTERS)):
        connection.execute(f"INSERT INTO {table} (id) SELECT generate_series(1, {count})")


def read_tables(connection: Connection, tables: Iterable[str] = TABLES) -> Tables:
    def read(table: str) -> dict[int, Row]:
        rows = connection.execute(f"SELECT id, version, mark, body FROM {table}")
        return {row[0]: Row(*row[1:]) for row in rows}

    return {table: read(table) for table in tables}


def assert_equal(name: str, sink: Tables, source: Tables) -> None:
    for table, rows in sink.items():
        expected = source[table]
        keys = [key for key in rows.keys() | expected.keys() if rows.get(key) != expected.get(key)]
        first = [(key, rows.get(key), expected.get(key)) for key in sorted(keys)[:3]]
        assert not keys, f"{name} differs in {len(keys)} rows of {table}: {first!s:.1000}"


class Workload:
    def __init__(self, url: str, seed: int, tick: float, most_documents: int) -> None:
        self.commits: Counter[str] = Counter()
        self._url, self._tick, self._most_documents = url, tick, most_documents
        self._random = random.Random(seed)
        self._marks = itertools.count(1)
        self._is_stopped = threading.Event()
        self._rounds = threading.Semaphore(0)
        self._pool = ThreadPoolExecutor(WRITERS + 1)
        self._writers: list[Callable[[], None]] = []

    def start(self) -> None:
        self._is_stopped.clear()
        works = [self._write_small] * WRITERS + [self._write_bulk]
        self._writers = [self._pool.submit(self._reconnect, work).result for work in works]

    def stop(self) -> None:
        self._is_stopped.set()
        while self._writers:
            self._writers.pop()()

    def request_bulk(self) -> None:
        """Starts a round of TRUNCATE and large transactions in the background."""
        self._rounds.release()

    def add_entry(self) -> int:
        """Commits a row of `entries`, and returns its id."""
        marks: list[int] = []
        self._reconnect(lambda connection: marks.append(self._commit(connection, "entry")))
        return marks[0]

    def _reconnect(self, work: Callable[[Connection], None]) -> None:
        while True:
            try:
                with psycopg.connect(self._url, autocommit=True) as connection:
                    return work(connection)
            except RETRIED as error:
                if not (error.sqlstate or "08").startswith(EXPECTED_ERRORS):
                    raise
                time.sleep(self._tick)

    def _commit(self, connection: Connection, kind: str, *statements: str) -> int:
        """Runs a transaction, in whose statements MARK stands for its number."""
        mark, marked = next(self._marks), 0
        with connection.transaction():
            for statement in statements:
                count = connection.execute(statement.replace("MARK", str(mark))).rowcount
                marked += count if "MARK" in statement else 0
            connection.execute(f"INSERT INTO entries (id, version) VALUES ({mark}, {marked})")
        self.commits[kind] += 1
        return mark

    def _write_small(self, connection: Connection) -> None:
        # The writers wake together, so that their commits are close to each other.
        while not self._is_stopped.wait(self._tick - time.monotonic() % self._tick):
            accounts = self._some(ACCOUNTS, 5)
            increment = "UPDATE counters SET version = version + 1 WHERE id IN"
            statements = [
                f"{increment} ({self._some(COUNTERS, 2)})",
                f"UPDATE accounts SET version = version + 1, mark = MARK WHERE id IN ({accounts})",
                f"INSERT INTO staging (id, mark) VALUES (MARK::bigint * {ID_RANGE}, MARK)",
            ]
            self._commit(connection, "small", *statements[: self._random.choice((1, 1, 2, 3))])

    def _some(self, among: int, most: int) -> str:
        ids = self._random.sample(range(1, among + 1), self._random.randint(1, most))
        return ", ".join(map(str, ids))

    def _write_bulk(self, connection: Connection) -> None:
        while not self._is_stopped.is_set():
            if not self._rounds.acquire(timeout=self._tick):
                continue
            try:
                self._bulk_round(connection)
            except RETRIED:
                self._rounds.release()
                raise

    def _bulk_round(self, connection: Connection) -> None:
        def insert(table: str, count: int, size: int) -> str:
            body = self._random.randbytes(size // 2).hex()
            return (
                f"INSERT INTO {table} (id, mark, body) SELECT MARK::bigint * {ID_RANGE} + g,"
                f" MARK, g || '{body}' FROM generate_series(1, {count}) g"
            )

        count = self._random.randint(FEWEST_DOCUMENTS, self._most_documents)
        self._commit(connection, "truncate", "TRUNCATE staging", insert("staging", 200, 20))
        self._commit(
            connection,
            "large",
            "DELETE FROM documents WHERE id % 10 <> 0 OR version > 2",
            "UPDATE documents SET version = version + 1, mark = MARK",
            insert("documents", count, DOCUMENT_BYTES),
        )
