"""PgBouncer in transaction mode, with fewer server connections than clients."""

import os
import threading
from pathlib import Path

import psycopg

from script import (
    DATABASE,
    PORT,
    TOOLS,
    free_port,
    in_threads,
    print_version,
    run,
    run_children_unprivileged,
    serving,
)

TIME_ZONES = ["UTC", "Asia/Tokyo", "Europe/Paris", "America/Lima"] * 2
BALANCES = """select (select sum(abalance) from pgbench_accounts),
    (select sum(bbalance) from pgbench_branches), (select sum(tbalance) from pgbench_tellers),
    sum(delta), count(*) from pgbench_history"""

port = free_port()
url = f"postgresql://admin@127.0.0.1:{port}/{DATABASE}"
CONFIG = f"""
[databases]
{DATABASE} = host=127.0.0.1 port={PORT} user=admin
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 4
log_connections = 0
log_disconnections = 0
"""


def connect() -> psycopg.Connection:
    # This version of PgBouncer does not track prepared statements.
    return psycopg.connect(url, autocommit=True, prepare_threshold=None)


def keep_time_zone(number: int) -> None:
    with connect() as connection:
        connection.execute(f"set timezone = '{TIME_ZONES[number]}'")
        for _ in range(20):
            assert connection.execute("show timezone").fetchone() == (TIME_ZONES[number],)


def cancel() -> None:
    with connect() as connection:
        timer = threading.Timer(2, connection.cancel)
        timer.start()
        try:
            connection.execute("select pg_sleep(60)")
        except psycopg.errors.QueryCanceled:
            timer.join()
            assert connection.execute("select 1").fetchone() == (1,)
        else:
            raise AssertionError("the statement was not cancelled")


run_children_unprivileged()
pgbouncer, pgbench = TOOLS[0] / "sbin/pgbouncer", TOOLS[1] / "pgbench"
os.environ["LD_LIBRARY_PATH"] = ":".join(map(str, TOOLS[0].glob("lib/*-linux-*")))
print_version(run(pgbouncer, "--version").split()[1])
Path("pgbouncer.ini").write_text(CONFIG)
with serving(port, pgbouncer, "pgbouncer.ini"):
    run(pgbench, "--initialize", "--quiet", url)
    run(pgbench, "--client", 8, "--transactions", 250, url)
    with connect() as reader:
        *sums, transactions = reader.execute(BALANCES).fetchone()
    assert len(set(sums)) == 1 and transactions == 8 * 250, (sums, transactions)
    in_threads(len(TIME_ZONES), keep_time_zone)
    cancel()
