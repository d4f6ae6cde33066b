"""dbt and pg_restore change schemas from eight sessions on three nodes, and do not retry."""

import shutil
from pathlib import Path

import pytest

from databases import create, dump, query, run
from nodes import Endpoint, Node, url

pytestmark = pytest.mark.parametrize("mode", ["optimistic", "locking"])

INCREMENTAL = "materialized='incremental', unique_key='id', incremental_strategy="
# dbt builds these at once. The view `totals` reads them all.
MODELS = {
    **{f"table_{n}": "materialized='table', indexes=[{'columns': ['id']}]" for n in range(4)},
    **{f"view_{n}": "materialized='view'" for n in range(2)},
    "merged": INCREMENTAL + "'merge'",
    "replaced": INCREMENTAL + "'delete+insert'",
}


def test_dbt_builds_three_times(
    cluster: list[Node], mode: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DO_NOT_TRACK", "1")
    monkeypatch.setenv("DBT_SEND_ANONYMOUS_USAGE_STATS", "false")
    from dbt.cli.main import dbtRunner

    monkeypatch.chdir(shutil.copytree(Path(__file__).with_name("dbt"), tmp_path / "dbt"))
    for model, options in MODELS.items():
        sql = "{{ config(" + options + ") }} select * from public.orders"
        Path(f"models/{model}.sql").write_text(sql)
    name = create(cluster[0], mode)
    database = url(cluster, name)
    query(database, "CREATE TABLE orders (id int PRIMARY KEY, amount int)")
    with Endpoint(cluster) as endpoint:
        monkeypatch.setenv("SHOP_DATABASE", name)
        monkeypatch.setenv("SHOP_PORT", endpoint.listening["writer_addr"].rsplit(":")[-1])
        for build, total in [(1, 1), (2, 3), (3, 6)]:
            query(database, "UPDATE orders SET amount = amount + 1")
            query(database, f"INSERT INTO orders VALUES ({build}, 1)")
            result = dbtRunner().invoke(["build", "--quiet", "--log-level-file", "none"])
            assert result.success, result.exception
            assert query(database, "TABLE marts.totals") == [(build, total)] * len(MODELS)
            assert query(database, "SELECT count(*) FROM marts.history") == [(total,)]


def test_parallel_restore_gives_equal_dump(cluster: list[Node], mode: str, tmp_path: Path) -> None:
    source, copy = (url(cluster, create(cluster[0], mode)) for _ in range(2))
    # From 1,000 rows on, indexes and constraints are built by background jobs.
    script = [
        f"""CREATE TABLE {table} (id int PRIMARY KEY, a int UNIQUE, b int REFERENCES depot);
            CREATE INDEX ON {table} (b); CREATE INDEX ON {table} ((a + b)) WHERE a > 5;
            INSERT INTO {table} SELECT g, g, 1 FROM generate_series(1, {rows}) g"""
        for table, rows in [("depot", 1100), ("parcel", 1100), ("route", 9)]
    ]
    script += [
        "CREATE TABLE scan (id int PRIMARY KEY, b int REFERENCES depot) PARTITION BY LIST (id)",
        *(f"CREATE TABLE scan_{n} PARTITION OF scan FOR VALUES IN ({n})" for n in range(3)),
        "CREATE INDEX ON scan (b); INSERT INTO scan VALUES (0, 1), (1, 1), (2, 1)",
        "CREATE MATERIALIZED VIEW loads AS SELECT b, count(*) FROM parcel GROUP BY b",
    ]
    query(source, ";".join(script))
    expected = dump(source, tmp_path / "source")
    run("pg_restore", "-j8", "-d", f"{copy}&load_balance_hosts=random", tmp_path / "source")
    assert dump(copy, tmp_path / "copy") == expected
