"""The applications, what each is used for, and the errors that PostgreSQL 16 sends to it."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Application:
    key: str
    name: str
    use: str
    # The item of tests/setup whose Python, or whose modules, run the script.
    packages: str = "applications-base"
    # Further items of tests/setup, whose folders are passed to the script after the URL.
    tools: tuple[str, ...] = ()
    # SQLSTATEs or whole messages that PostgreSQL sends too, and that the application handles.
    expected: tuple[str, ...] = ()
    # Options of CREATE DATABASE that the application's manual asks for.
    database_options: str = ""

    @property
    def is_javascript(self) -> bool:
        return self.packages == "applications-node"

    @property
    def script(self) -> str:
        return f"use_{self.key.replace('-', '_')}.{'js' if self.is_javascript else 'py'}"


QUEUE_USE = "8 workers run 200 jobs, each exactly once"

APPLICATIONS = (
    Application("pg-boss", "pg-boss", QUEUE_USE, "applications-node"),
    Application("procrastinate", "Procrastinate", QUEUE_USE),
    Application(
        "graphile-worker",
        "Graphile Worker",
        f"4 simultaneous migrations; {QUEUE_USE}",
        "applications-node",
        expected=("23505", "42P01"),
    ),
    Application("prefect", "Prefect", "8 clients complete 32 flow runs", "applications-prefect"),
    Application(
        "synapse",
        "Synapse",
        "4 users register, join a room, send 40 messages, sync and search",
        "applications-synapse",
        expected=("could not serialize access due to concurrent update",),
        database_options="template template0 encoding 'UTF8' locale 'C'",
    ),
    Application(
        "gitea",
        "Gitea",
        "8 clients add 40 issues and 40 comments to one repository",
        tools=("gitea",),
    ),
    Application(
        "django",
        "Django",
        "8 threads race in `get_or_create`, `update_or_create` and `select_for_update`, "
        "also with `skip_locked` and `nowait`",
        expected=("23505", "55P03"),
    ),
    Application(
        "wagtail",
        "Wagtail",
        "the project template: admin pages, publishing 10 pages one by one, search",
        "applications-wagtail",
    ),
    Application(
        "postgraphile",
        "PostGraphile",
        "8 clients send 160 mutations that rename one author and add posts",
        "applications-node",
    ),
    Application(
        "pgbouncer",
        "PgBouncer",
        "transaction mode, a pool of 4: TPC-B by 8 pgbench clients without retries, "
        "time zones per client, cancel",
        tools=("pgbouncer", "postgres-16"),
    ),
    Application(
        "postgres-fdw",
        "postgres_fdw",
        "import of a schema, joins, writes with and without pushdown, ANALYZE",
        tools=("postgres-16",),
    ),
    Application("optuna", "Optuna", "8 threads run 80 trials of one study", "applications-data"),
    Application("pandas", "pandas, ADBC", "write, read, ingest, metadata", "applications-data"),
)
