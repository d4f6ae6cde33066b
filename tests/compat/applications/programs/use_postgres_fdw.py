"""postgres_fdw in a PostgreSQL 16, with the server under test as its foreign server."""

import time

import psycopg

from script import (
    DATABASE,
    PORT,
    TOOLS,
    URL,
    free_port,
    print_version,
    run,
    run_children_unprivileged,
    serving,
)

REMOTE_SCHEMA = """
    create table customer (id int primary key, name text not null);
    create table purchase (id int primary key, customer int references customer, cents int);
    insert into customer select i, 'customer ' || i from generate_series(1, 10) i;
    insert into purchase select i, 1 + i % 10, i from generate_series(1, 100) i"""
IMPORT = f"""
    create extension postgres_fdw;
    create server remote foreign data wrapper postgres_fdw
        options (host '127.0.0.1', port '{PORT}', dbname '{DATABASE}');
    create user mapping for admin server remote options (user 'admin');
    import foreign schema public from server remote into public;
    create table chosen as select 3 as id"""
# With the number of rows that each changes. Joins with the local table are not pushed down.
WRITES = [
    ("insert into purchase values (101, 1, 1000), (102, 2, 2000)", 2),
    ("update purchase set cents = cents + 1 where id > 100", 2),
    ("delete from purchase where id = 102", 1),
    ("update customer set name = 'chosen' from chosen where chosen.id = customer.id", 1),
    ("delete from purchase using chosen where chosen.id = purchase.customer", 10),
]
JOIN = """select name, sum(cents) from customer join purchase on customer.id = purchase.customer
    where customer.id < 3 group by name order by name"""


def connect_when_started(port: int) -> psycopg.Connection:
    while True:
        try:
            return psycopg.connect(f"postgresql://admin@127.0.0.1:{port}/postgres", autocommit=True)
        except psycopg.OperationalError:
            time.sleep(0.1)


run_children_unprivileged()
postgres, port = TOOLS[0] / "postgres", free_port()
print_version(run(postgres, "--version").split()[2])
run(TOOLS[0] / "initdb", "--auth=trust", "--username=admin", "--no-sync", "local")
with (
    serving(port, postgres, "-D", "local", "-h", "127.0.0.1", "-p", port, "-k", ""),
    connect_when_started(port) as local,
    psycopg.connect(URL, autocommit=True) as remote,
):
    remote.execute(REMOTE_SCHEMA)
    local.execute(IMPORT)
    assert local.execute(JOIN).fetchall() == [("customer 1", 550), ("customer 2", 460)]
    for statement, count in WRITES:
        assert local.execute(statement).rowcount == count, statement
    assert remote.execute("select count(*), sum(cents) from purchase").fetchone() == (91, 5581)
    assert remote.execute("select id from customer where name = 'chosen'").fetchall() == [(3,)]
    local.execute("analyze purchase")
    estimate = local.execute("select reltuples from pg_class where relname = 'purchase'")
    assert estimate.fetchone() == (91,)
