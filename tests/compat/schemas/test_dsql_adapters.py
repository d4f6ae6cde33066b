"""Aurora DSQL's adapters create, migrate and query a schema."""

import sys
from types import SimpleNamespace
from typing import Any

import django
import psycopg
import pytest
import sqlalchemy as sa
from alembic.ddl.postgresql import PostgresqlImpl
from alembic.migration import MigrationContext
from alembic.operations import Operations
from aurora_dsql_sqlalchemy import create_dsql_engine
from django.conf import settings
from django.core.management import call_command
from django.db import DatabaseError, connection, migrations, models
from django.db.migrations.state import ProjectState

from databases import create, query
from nodes import Node, url


@pytest.fixture
def database(cluster: list[Node], monkeypatch: pytest.MonkeyPatch) -> str:
    """Replaces the module with which the adapters log in, so that nothing calls AWS."""
    target = url(cluster, create(cluster[0]))

    def connect(**parameters: Any) -> psycopg.Connection[Any]:
        kept = {"context", "cursor_factory", "prepare_threshold"} & parameters.keys()
        return psycopg.connect(target, **{name: parameters[name] for name in kept})

    login = SimpleNamespace(DSQLConnection=SimpleNamespace(connect=connect))
    monkeypatch.setitem(sys.modules, "aurora_dsql_psycopg", login)
    return target


def assert_all_valid(database: str) -> None:
    query(database, "SELECT sys.wait_for_job(job_id) FROM sys.jobs WHERE object_name IS NOT NULL")
    assert query(database, "SELECT indexrelid FROM pg_index WHERE NOT indisvalid") == []
    assert query(database, "SELECT conname FROM pg_constraint WHERE NOT convalidated") == []


def test_sqlalchemy(database: str) -> None:
    engine, schema = create_dsql_engine(host="127.0.0.1", user="admin"), sa.MetaData()
    reader = sa.Table(
        "reader",
        schema,
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("mail", sa.Text, unique=True, index=True),
    )
    loan = sa.Table(
        "loan",
        schema,
        sa.Column("id", sa.Uuid, primary_key=True, server_default=sa.func.gen_random_uuid()),
        sa.Column("reader", sa.ForeignKey("reader.id"), index=True),
        sa.Column("days", sa.Integer, index=True),
    )
    schema.create_all(engine)
    assert_all_valid(database)
    with engine.begin() as session:
        ann = session.scalar(reader.insert().values(mail="ann").returning(reader.c.id))
        session.execute(loan.insert(), [{"reader": ann, "days": days} for days in (7, 14)])
    # Alembic knows a dialect once it has a class with that name.
    type("DsqlImpl", (PostgresqlImpl,), {"__dialect__": engine.dialect.name})
    with engine.begin() as session:
        migration = Operations(MigrationContext(session.dialect, session, {}))
        migration.add_column("loan", sa.Column("fee", sa.Numeric))
        migration.create_index("ix_loan_fee", "loan", ["fee"])
        migration.drop_index("ix_loan_days")
        migration.create_check_constraint("positive", "loan", "days > 0")
        job = session.scalar(sa.text("ALTER TABLE ASYNC loan VALIDATE CONSTRAINT positive"))
    with engine.connect() as session:
        assert session.scalar(sa.text("CALL sys.wait_for_job(:job)"), {"job": str(job)}) is True
        days = sa.select(reader.c.mail, sa.func.sum(loan.c.days)).join(loan).group_by(reader.c.id)
        assert session.execute(days).all() == [("ann", 21)]
        with pytest.raises(sa.exc.IntegrityError):
            session.execute(reader.insert().values(mail="ann"))
    assert_all_valid(database)
    found = sa.Table("loan", sa.MetaData(), autoload_with=engine)
    assert found.columns.keys() == ["id", "reader", "days", "fee"]
    assert {index.name for index in found.indexes} == {"ix_loan_fee", "ix_loan_reader"}
    schema.drop_all(engine)
    engine.dispose()


def test_django(database: str) -> None:
    settings.configure(
        DATABASES={"default": {"ENGINE": "aurora_dsql_django", "NAME": "postgres"}},
        INSTALLED_APPS=[f"django.contrib.{app}" for app in ("contenttypes", "auth", "sessions")],
    )
    django.setup()
    call_command("migrate", verbosity=0)
    state = ProjectState()

    def migrate(*operations: Any) -> Any:
        migration = migrations.Migration("next", "library")
        migration.operations = operations
        with connection.schema_editor() as editor:
            return migration.apply(state, editor).apps.get_model("library", "Book")

    def sequel(is_checked: bool) -> Any:
        return models.ForeignKey("Book", models.CASCADE, null=True, db_constraint=is_checked)

    fields = [("id", models.AutoField(primary_key=True)), ("pages", models.IntegerField())]
    first = migrate(migrations.CreateModel("Book", fields)).objects.create(pages=100)
    positive = models.CheckConstraint(name="positive", condition=models.Q(pages__gt=0))
    book = migrate(
        migrations.AddField("Book", "follows", sequel(True)),
        migrations.AddField("Book", "cites", sequel(False)),
        migrations.AddIndex("Book", models.Index(name="by_pages", fields=["pages"])),
        migrations.AlterUniqueTogether("Book", {("follows", "pages")}),
        migrations.AddConstraint("Book", positive),
    )
    assert_all_valid(database)
    book.objects.create(pages=200, follows_id=first.id, cites_id="0" * 32)
    assert book.objects.get(follows__pages=100).pages == 200
    with pytest.raises(DatabaseError, match="did not succeed"):
        migrate(migrations.AlterField("Book", "cites", sequel(True)))
    connection.close()
