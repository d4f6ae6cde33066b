"""`pgcopydb clone` of an exported snapshot into PostgreSQL."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg

from nodes import Node, url, wait_for
from workload import PATIENCE_SECONDS, TABLES, Connection, assert_equal, read_tables

# PostgreSQL refuses the column option `merge`.
EXCLUDED = "counters"
# The exporting transaction, and the name.
Snapshot = tuple[Connection, str]
# CREATE INDEX waits until the session that runs this has ended, and then fails.
BLOCK_INDEXES = """
    SELECT pg_advisory_lock(1);
    CREATE FUNCTION block_index() RETURNS event_trigger LANGUAGE plpgsql AS
        $$ BEGIN PERFORM pg_advisory_xact_lock(1); RAISE 'the clone was killed'; END $$;
    CREATE EVENT TRIGGER block_index ON ddl_command_start WHEN TAG IN ('CREATE INDEX')
        EXECUTE FUNCTION block_index()"""


class Pgcopydb:
    def __init__(self, folder: Path, source: str, target: str) -> None:
        self.log = folder / "pgcopydb.log"
        self._folder, self._source, self._target = folder / "pgcopydb", source, target
        self._filters = folder / "pgcopydb.ini"
        self._filters.write_text(f"[exclude-table]\npublic.{EXCLUDED}\n")

    @contextmanager
    def _clone(self, snapshot: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
        command = [
            *("pgcopydb", "clone", "--source", self._source, "--target", self._target),
            *("--dir", str(self._folder), "--filters", str(self._filters)),
            *("--snapshot", snapshot, "--table-jobs", "2", "--index-jobs", "1", *options),
        ]
        with self.log.open("w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    @contextmanager
    def snapshot(self, node: Node) -> Iterator[Snapshot]:
        with psycopg.connect(url([node])) as connection:
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            [(name,)] = connection.execute("SELECT pg_export_snapshot()")
            yield connection, name

    @contextmanager
    def _blocked_indexes(self) -> Iterator[None]:
        with psycopg.connect(self._target, autocommit=True) as target:
            target.execute(BLOCK_INDEXES)
            yield
            target.execute("DROP FUNCTION block_index CASCADE")

    def interrupt(self, snapshot: Snapshot, fault: Callable[[], None]) -> None:
        """Starts a clone. Once it copies rows, calls `fault` and kills the clone.

        It gets no further, because pgcopydb cannot resume after a kill while it adds a constraint.
        """
        with self._blocked_indexes(), self._clone(snapshot[1]) as process:

            def is_copying() -> bool:
                assert process.poll() is None, "pgcopydb has ended"
                return "COPY " in self.log.read_text().partition("STEP 4")[2]

            wait_for(is_copying, "pgcopydb to copy rows", PATIENCE_SECONDS)
            fault()
        # The kill can leave a table's progress file empty, which pgcopydb then fails to parse.
        for file in (self._folder / "run").rglob("[0-9]*"):
            if file.is_file() and file.stat().st_size == 0:
                file.unlink()

    def finish(self, snapshot: Snapshot, *options: str) -> None:
        connection, name = snapshot
        with self._clone(name, *options) as process:
            assert process.wait(PATIENCE_SECONDS) == 0, "pgcopydb has failed"
        with psycopg.connect(self._target) as target:
            copied = read_tables(target, [table for table in TABLES if table != EXCLUDED])
        assert_equal("pgcopydb's target", copied, read_tables(connection))
