"""psqlODBC under pyodbc, an empty database: program.py DRIVER URL."""

import datetime
import decimal
import pathlib
import sys
import urllib.parse
import uuid

import pyodbc

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from report import did, tool  # noqa: E402


def refused(state, act):
    try:
        act()
    except pyodbc.Error as error:
        assert error.args[0] == state, error
        return
    raise AssertionError(f"{state} expected")


driver, url = sys.argv[1:]
url = urllib.parse.urlparse(url)
place = f"Driver={driver};Server={url.hostname};Port={url.port};Database={url.path[1:]};Uid={url.username};SSLmode=disable"


def connect(**options):
    return pyodbc.connect(place + "".join(f";{name}={value}" for name, value in options.items()), autocommit=False)


db = connect()
tool("psqlODBC", f"{db.getinfo(pyodbc.SQL_DRIVER_VER)}, pyodbc {pyodbc.version}")
assert db.getinfo(pyodbc.SQL_DBMS_NAME) == "PostgreSQL"
cursor = db.cursor()
cursor.execute("create table maker (id serial primary key, name varchar(40) not null unique)")
cursor.execute(
    "create table item (id int primary key, maker_id int references maker, price numeric(10, 2), day date, made timestamp,"
    " raw bytea, flag boolean, key uuid, note text, weight float8)"
)
cursor.execute("create index item_by_day on item (day desc, id)")
cursor.execute("create function twice(n int) returns int language sql as 'select n * 2'")
cursor.execute("insert into maker (name) values ('m')")
db.commit()

values = (decimal.Decimal("1.50"), datetime.date(2024, 2, 29), datetime.datetime(2024, 2, 29, 12, 34, 56, 789000))
key = uuid.uuid4()
add = "insert into item values (?, 1, ?, ?, ?, ?, ?, ?, ?, ?)"
cursor.executemany(add, [(n, *values, b"\0\xff", n % 2 == 0, key, "Grüße", n / 4) for n in range(300)])
db.commit()
row = cursor.execute("select price, day, made, raw, flag, key, note, weight from item where id = ?", 7).fetchone()
assert tuple(row)[:4] == (*values, b"\0\xff"), row
assert (row.flag in ("0", False), str(row.key).lower(), row.note, row.weight) == (True, str(key), "Grüße", 1.75), row
did("parameter arrays; numbers, dates, bytes, texts round-trip")

names = [table.table_name for table in cursor.tables(schema="public", tableType="TABLE").fetchall()]
assert names == ["item", "maker"], names
columns = {column.column_name: column for column in cursor.columns(table="item").fetchall()}
assert (columns["price"].column_size, columns["price"].decimal_digits) == (10, 2) and len(columns) == 10
assert [column.column_name for column in cursor.primaryKeys("item").fetchall()] == ["id"]
assert [one.fkcolumn_name for one in cursor.foreignKeys(table="maker").fetchall()] == ["maker_id"]
assert {"item_by_day", "item_pkey"} <= {one.index_name for one in cursor.statistics("item").fetchall()}
assert [one.procedure_name for one in cursor.procedures(procedure="twice").fetchall()] == ["twice"]
assert len(cursor.getTypeInfo().fetchall()) > 10
did("tables, columns, keys, indexes, procedures, types by the catalog functions")

assert cursor.execute("{call twice(?)}", 21).fetchone()[0] == 42
assert cursor.execute("select {fn ucase('a')}, {d '2024-02-29'}").fetchone()[0] == "A"
portions = connect(UseDeclareFetch=1, Fetch=50)
assert len(portions.execute("select * from item order by id").fetchall()) == 300
did("called functions, ODBC escapes, batched fetches")

cursor.execute("insert into maker (name) values ('gone')")
db.rollback()
assert cursor.execute("select count(*) from maker").fetchone()[0] == 1
refused("23505", lambda: cursor.execute("insert into maker (name) values ('m')"))
db.rollback()
refused("42P01", lambda: cursor.execute("select * from nowhere"))
db.rollback()
for protocol in ("7.4-0", "7.4-1", "7.4-2"):
    careful = connect(Protocol=protocol)
    one = careful.cursor()
    one.execute("insert into maker (name) values (?)", f"after {protocol}")
    try:
        one.execute("insert into maker (name) values ('m')")
    except pyodbc.Error:
        pass
    if protocol == "7.4-2":
        one.execute("select 1")
        careful.commit()
    else:
        careful.rollback()
assert [kept.name for kept in cursor.execute("select name from maker where name like 'after%'")] == ["after 7.4-2"]
did("transactions, error codes, statement-level rollback")
