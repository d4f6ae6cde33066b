"""The Python driver against real nodes."""

import itertools
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg import errors
from psycopg.rows import dict_row

import quorate
import relay
from nodes import GlobalDatabase, Node, free_port, run, url, wait_for

Connection = psycopg.Connection[Any]
INSERT = "INSERT INTO t VALUES (1)"
CONFLICT = "DO $$ BEGIN RAISE serialization_failure; END $$"
# What a body runs after one INSERT.
ENDINGS = [
    "COMMIT",
    f"COMMIT; {CONFLICT}",
    "COMMIT; SELECT pg_terminate_backend(pg_backend_pid())",
    f"COMMIT AND CHAIN; {INSERT}",
    f"END; BEGIN; {CONFLICT}",
    f"ROLLBACK AND CHAIN; {INSERT}",
    f"ROLLBACK; BEGIN; {INSERT}",
]


@pytest.fixture
def pool(node: Node) -> Iterator[quorate.Pool]:
    # A node that the machine stalls must not count as silent.
    with quorate.Pool(url([node]), max_size=1, silence_timeout=60) as pool:
        with pool.writer() as connection:
            connection.execute("DROP TABLE IF EXISTS t; CREATE TABLE t (a int)")
        yield pool


def value(sql: str) -> Callable[[Connection], Any]:
    return lambda connection: connection.execute(sql.encode()).fetchall()[0][0]


def count(pool: quorate.Pool) -> int:
    return pool.read(value("SELECT count(*) FROM t"))


@pytest.mark.parametrize(("cut", "runs"), [(relay.Cut.BEFORE, 2), (relay.Cut.AFTER, 1)])
def test_a_lost_commit_runs_again_only_if_it_aborted(
    pool: quorate.Pool, cut: relay.Cut, runs: int
) -> None:
    counter = itertools.count(1)
    relay.pending["postgres"].append(cut)
    assert (
        pool.transaction(lambda connection: (connection.execute(INSERT), next(counter))[1]) == runs
    )
    assert count(pool) == 1


def test_an_outcome_that_is_not_known_in_time_is_its_own_error(
    node: Node, pool: quorate.Pool
) -> None:
    with quorate.Pool(url([node]), timeout=2) as impatient:
        relay.pending["postgres"].append(relay.Cut.HALF_OPEN)
        with pytest.raises(quorate.OutcomeUnknown) as unknown:
            impatient.transaction(lambda connection: connection.execute(INSERT))
    assert not pool.committed(unknown.value.transaction_id)
    assert count(pool) == 0


def test_a_connection_that_timed_out_in_the_pool_is_replaced(
    node: Node, pool: quorate.Pool
) -> None:
    def let_it_time_out() -> None:
        with pool.writer() as connection:
            pid = value("SELECT pg_backend_pid()")(connection)
            connection.execute("SET idle_session_timeout = '100ms'")
        with node.connect() as other:
            is_gone = value(f"SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = {pid}")
            wait_for(lambda: is_gone(other), "the idle session to end")

    let_it_time_out()
    pool.transaction(lambda connection: connection.execute(INSERT))
    let_it_time_out()
    assert count(pool) == 1


def test_a_conflict_is_retried(node: Node, pool: quorate.Pool) -> None:
    pool.transaction(lambda connection: connection.execute(INSERT))
    seen = []

    def body(connection: Connection) -> None:
        seen.append(value("SELECT a FROM t")(connection))
        if len(seen) == 1:
            with node.connect() as other:
                other.execute("UPDATE t SET a = 5")
        connection.execute("UPDATE t SET a = %s", [seen[-1] * 2])

    pool.transaction(body, isolation=psycopg.IsolationLevel.REPEATABLE_READ)
    assert (seen, pool.read(value("SELECT a FROM t"))) == ([1, 5], 10)


def test_endless_deadlocks_end_at_the_timeout(node: Node) -> None:
    deadlock = "DO $$ BEGIN RAISE deadlock_detected; END $$"
    with quorate.Pool(url([node]), timeout=2) as pool, pytest.raises(quorate.RetriesExhausted) as e:
        pool.transaction(lambda connection: connection.execute(deadlock))
    assert e.value.attempts > 1
    assert isinstance(e.value.__cause__, errors.DeadlockDetected)


def raises(error: Exception) -> Callable[[Connection], None]:
    def body(_: Connection) -> None:
        raise error

    return body


def swallows_an_error(connection: Connection) -> None:
    with pytest.raises(errors.DivisionByZero):
        connection.execute("SELECT 1 / 0")


async def is_async(_: Connection) -> None:
    pass


@pytest.mark.parametrize(
    ("ending", "expected"),
    [
        (raises(KeyError()), KeyError),
        (raises(psycopg.Rollback()), psycopg.Rollback),
        (value("SELECT 1 / 0"), errors.DivisionByZero),
        (value("SET TRANSACTION READ ONLY; DELETE FROM t"), errors.ReadOnlySqlTransaction),
        (swallows_an_error, errors.InFailedSqlTransaction),
        (lambda connection: connection.commit(), psycopg.ProgrammingError),
        (is_async, TypeError),
    ],
)
def test_a_failed_body_commits_nothing(
    pool: quorate.Pool, ending: Callable[[Connection], Any], expected: type[Exception]
) -> None:
    with pytest.raises(expected):
        pool.transaction(lambda connection: (connection.execute(INSERT), ending(connection))[1])
    assert count(pool) == 0


@pytest.mark.parametrize("sql", ENDINGS)
def test_a_body_that_has_ended_its_transaction_does_not_run_again(
    pool: quorate.Pool, sql: str
) -> None:
    with pytest.raises(psycopg.ProgrammingError, match="must not run COMMIT"):
        pool.transaction(lambda connection: connection.execute(f"{INSERT}; {sql}".encode()))
    assert count(pool) == 0
    with pytest.raises(errors.DivisionByZero):
        pool.transaction(value("SELECT 1 / 0"))


@pytest.mark.parametrize("recipe", ["jdbc", "node"])
def test_a_recipe_does_not_run_such_a_body_again(
    node: Node, pool: quorate.Pool, recipe: str
) -> None:
    command = {
        "jdbc": ["java", "EndedBodies", f"jdbc:postgresql://{node.sql_addr}/postgres?user=admin"],
        "node": ["node", f"{Path(__file__).parent}/ended_bodies.js", url([node])],
    }[recipe]
    bodies = [f"{INSERT}; {sql}" for sql in ENDINGS]
    done = subprocess.run(
        [*command, *bodies, "SELECT 1 / 0", INSERT], capture_output=True, text=True
    )
    assert done.stdout.split() == ["ended"] * len(ENDINGS) + ["failed", "committed"], done.stderr
    assert count(pool) == 1


def test_a_body_can_set_its_isolation_and_use_savepoints(pool: quorate.Pool) -> None:
    def body(connection: Connection) -> None:
        connection.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        connection.execute(INSERT)
        with connection.transaction():
            connection.execute(INSERT)
            raise psycopg.Rollback

    pool.transaction(body)
    assert count(pool) == 1


def test_a_forked_process_leaves_the_parents_connections_alone(pool: quorate.Pool) -> None:
    session = pool.read(value("SELECT pg_backend_pid()"))
    if (child := os.fork()) == 0:
        try:
            count(pool)
        except quorate.ConfigError:
            pool.close()
            os._exit(0)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert pool.read(value("SELECT pg_backend_pid()")) == session


def test_a_violation_at_commit_is_not_retried(pool: quorate.Pool) -> None:
    with pool.writer() as connection:
        connection.execute("ALTER TABLE t ADD UNIQUE (a) DEFERRABLE INITIALLY DEFERRED")
    with pytest.raises(errors.UniqueViolation):
        pool.transaction(lambda connection: connection.execute("INSERT INTO t VALUES (1), (1)"))


def test_a_read_cannot_write_and_leaves_the_connection_as_it_was(pool: quorate.Pool) -> None:
    with pytest.raises(errors.ReadOnlySqlTransaction):
        pool.read(value(INSERT), isolation=psycopg.IsolationLevel.SERIALIZABLE)
    assert pool.transaction(value("SHOW transaction_read_only")) == "off"
    assert pool.transaction(value("SHOW transaction_isolation")) != "serializable"
    assert pool.transaction(value("SHOW idle_in_transaction_session_timeout")) != "5s"


def test_a_slow_statement_finishes_and_a_silent_node_is_left(node: Node) -> None:
    def sleep(seconds: int) -> None:
        with pool.writer() as connection:
            has_started.set()
            connection.execute("SELECT pg_sleep(%s)", [seconds])

    with quorate.Pool(url([node])) as pool, ThreadPoolExecutor() as threads:
        has_started = threading.Event()
        endless = threads.submit(sleep, 100)
        assert has_started.wait(60)
        sleep(3)
        assert not endless.done()
        with node.paused():
            paused = time.monotonic()
            assert isinstance(endless.exception(30), psycopg.OperationalError)
            print(f"left the silent node after {time.monotonic() - paused:.2f} s")
        assert pool.read(value("SELECT 1")) == 1


def test_a_forked_process_cannot_use_or_close_the_pool(
    pool: quorate.Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as child:
        child.setattr("os.getpid", lambda: -1)
        with pytest.raises(quorate.ConfigError, match="after the fork"):
            count(pool)
        pool.close()
    assert count(pool) == 0


def test_one_seed_leads_to_all_writers_and_the_standby(database: GlobalDatabase) -> None:
    def ports(pool: quorate.Pool, method: Callable[..., Any]) -> set[int]:
        return {method(pool, lambda connection: connection.info.port) for _ in range(6)}

    primary, standby = (
        {node.port for node in nodes} for nodes in (database.primary, database.standby)
    )
    with quorate.Pool(url(database.standby), region="west") as current:
        wait_for(lambda: ports(current, quorate.Pool.read) == primary, "only the primary")
    with quorate.Pool(url(database.standby), region="west", max_lag=60) as west:
        wait_for(lambda: ports(west, quorate.Pool.transaction) == primary, "all writers")
        wait_for(lambda: ports(west, quorate.Pool.read) == standby, "the standby")
    with quorate.Pool(url(database.standby), region="east", max_lag=60) as east:
        wait_for(lambda: ports(east, quorate.Pool.read) == primary, "the local nodes")


def test_reads_follow_a_switchover_before_the_next_probe(database: GlobalDatabase) -> None:
    role = "SELECT cluster_role FROM sys.topology WHERE is_self"

    def is_primary(node: Node) -> bool:
        with psycopg.connect(url([node])) as connection:
            return not value("SELECT pg_is_in_recovery()")(connection)

    with quorate.Pool(url(database.nodes), probe_interval=3600, timeout=3) as pool:
        assert pool.read(value(role)) == "primary"
        database.switch_over()
        try:
            # The pool has not probed the new primary.
            with pytest.raises(quorate.Unavailable):
                pool.read(value(role))
        finally:
            database.switch_over()
    wait_for(lambda: all(map(is_primary, database.primary)), "the first primary")


def test_a_transaction_finishes_on_a_draining_node(database: GlobalDatabase) -> None:
    patient = quorate.Pool(url(database.primary), silence_timeout=60)
    with patient as pool, ThreadPoolExecutor() as threads:
        with pool.writer() as connection, connection.transaction():
            port = connection.info.port
            node = value("SELECT node_id FROM sys.topology WHERE is_self")(connection)
            where = ("--data-dir", database.primary[0].data_dir)
            drain = threads.submit(run, "node", "drain", node, *where)
            wait_for(lambda: f"{port}: primary" not in repr(pool), "the pool to avoid the node")
            connection.execute("SELECT pg_sleep(3)")
        drain.result()
        run("node", "undrain", node, *where)
        wait_for(lambda: f"{port}: primary" in repr(pool), "the node's return")


def test_tls_and_a_role_without_privileges_work(secure_node: Node) -> None:
    def login(user: str, password: str) -> str:
        tls = f"sslmode=verify-full&sslrootcert={secure_node.data_dir}/certs/ca.crt"
        return f"postgresql://{user}:{password}@{secure_node.sql_addr}/postgres?{tls}"

    def configure(connection: Connection) -> None:
        connection.row_factory = dict_row

    password = (secure_node.data_dir / "admin-password").read_text().strip()
    with psycopg.connect(login("admin", password), autocommit=True) as connection:
        connection.execute("CREATE ROLE app LOGIN PASSWORD 'a long secret'")
    with quorate.Pool(login("app", "a%20long%20secret"), configure=configure) as pool:
        sql = "SELECT current_user::text AS name, pg_current_xact_id()::text AS id"
        row = pool.transaction(lambda connection: connection.execute(sql).fetchall()[0])
        assert row["name"] == "app" and pool.committed(int(row["id"]))
    with pytest.raises(quorate.Unavailable, match="password authentication failed"):
        quorate.Pool(login("app", "wrong"))


def test_bad_seeds_are_refused_and_no_thread_remains(node: Node, database: GlobalDatabase) -> None:
    with pytest.raises(quorate.ConfigError, match="different databases"):
        quorate.Pool(url([node, database.primary[0]]))
    with pytest.raises(quorate.Unavailable, match="refused"):
        quorate.Pool(f"host=127.0.0.1 port={free_port()}")
    names = ("quorate", "pool-")
    wait_for(
        lambda: not any(one.name.startswith(names) for one in threading.enumerate()), "the end"
    )
