"""Extensions survive a dump: those written in SQL, and the operators of the built-in ones."""

import os
import re
from pathlib import Path

import psycopg

from databases import create, dump, query, run
from nodes import Node, url

POSTGRES = os.environ["POSTGRES_URL"]

PARTITIONS = """
    CREATE TABLE events (id int NOT NULL) PARTITION BY RANGE (id);
    SELECT partman.create_parent('public.events', 'id', p_interval => '10', p_premake => 1,
      p_type => CASE WHEN extversion < '5' THEN 'native' ELSE 'range' END)
    FROM pg_extension WHERE extname = 'pg_partman';
    INSERT INTO events VALUES (15)"""

# With an empty search_path: a view for each operator of an extension, and for each of its operator
# classes an index, and an exclusion constraint with each commutative operator.
USES = """
    SET search_path = '';
    WITH class AS (
      SELECT c.*, amname, replace(opcintype::regtype::text, 'anyenum', 'public.mood')
        || CASE WHEN amname IN ('hnsw', 'ivfflat') THEN '(3)' ELSE '' END AS type
      FROM pg_opclass c JOIN pg_am m ON m.oid = opcmethod WHERE opcnamespace = 'x'::regnamespace)
    SELECT format('CREATE VIEW public.v%s AS SELECT %s OPERATOR(x.%s) NULL::%s AS a',
      oid, 'NULL::' || nullif(oprleft, 0)::regtype, oprname, oprright::regtype)
    FROM pg_operator WHERE oprnamespace = 'x'::regnamespace AND oprleft <> 'anyelement'::regtype
    UNION ALL
    SELECT format('CREATE TABLE public.t%s (a %s); CREATE INDEX ON public.t%s USING %s (a x.%s)',
      oid, type, oid, amname, opcname) FROM class
    UNION ALL
    SELECT format('CREATE TABLE public.t%s (a %s, EXCLUDE USING %s (a x.%s WITH OPERATOR(%s.%s)))',
      m.oid, type, amname, opcname, oprnamespace::regnamespace, oprname)
    FROM class JOIN pg_amop m ON amopfamily = opcfamily JOIN pg_operator o ON o.oid = amopopr
    WHERE amname IN ('btree', 'hash', 'gist') AND oprname IN ('=', '&&') AND oprleft = oprright"""

# btree_gist's distances, and what needs an order of cubes. See docs/reference/sql/extensions.md.
UNSUPPORTED = re.compile(r"<->\) NULL::(?!x\.|text)|x\.cube_ops|x\.cube, EXCLUDE")


def test_pg_partman_and_pgtap_survive_a_dump(cluster: list[Node], tmp_path: Path) -> None:
    with_files, without_files = cluster[:1], cluster[1:]
    source, copy = create(cluster[0]), create(cluster[0], "locking")
    install = "CREATE SCHEMA partman; CREATE EXTENSION pg_partman SCHEMA partman"
    query(url(with_files, source), f"{install}; CREATE EXTENSION pgtap")
    query(url(without_files, source), PARTITIONS)
    expected = dump(url(without_files, source), tmp_path / "source")
    assert not any(line.startswith(("CREATE FUNCTION", "GRANT")) for line in expected)
    run("pg_restore", "-d", url(with_files, copy), tmp_path / "source")
    restored = url(without_files, copy)
    assert dump(restored, tmp_path / "copy") == expected
    check = "SELECT plan(1); SELECT has_table('events_p20') LIKE 'ok 1%'"
    assert query(restored, check) == [(False,)]
    query(restored, "SELECT partman.run_maintenance()")
    assert query(restored, check) == [(True,)]
    left = "SELECT count(*) FROM pg_proc WHERE pronamespace::regnamespace::text ~ 'partman|public'"
    assert query(restored, f"DROP EXTENSION pg_partman, pgtap; {left}") == [(0,)]


def test_operators_and_classes_return_to_postgresql(cluster: list[Node], tmp_path: Path) -> None:
    source = url(cluster[1:], create(cluster[0]))
    available = "SELECT name FROM pg_available_extensions WHERE installed_version IS NULL"
    names = sorted(set(query(source, available)) & set(query(POSTGRES, available)))
    setup = "CREATE SCHEMA x; CREATE TYPE mood AS ENUM ('calm');"
    setup += "".join(f'CREATE EXTENSION "{name}" SCHEMA x;' for [name] in names)
    uses = [sql for [sql] in query(POSTGRES, setup + USES)]
    assert len(uses) > 300
    refused = {}
    with psycopg.connect(source) as connection:
        connection.execute(setup)
        for sql in uses:
            try:
                with connection.transaction():
                    connection.execute(sql)
            except psycopg.Error as error:
                refused[sql] = error.diag.message_primary
    query(POSTGRES, ";".join(sql for sql in uses if sql not in refused))
    query(POSTGRES, "CREATE DATABASE copy")
    copy = POSTGRES.removesuffix("postgres") + "copy"
    run("pg_dump", "--format=custom", "--schema-only", "--file", tmp_path / "source", source)
    run("pg_restore", "-d", copy, tmp_path / "source")
    assert dump(copy, tmp_path / "copy") == dump(POSTGRES, tmp_path / "expected")
    assert list(refused) == list(filter(UNSUPPORTED.search, uses)), refused
