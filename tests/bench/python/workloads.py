"""The workloads of the application benchmark, in the forms that Django, Rails and Prisma send.

A workload makes one operation, which is a list of statements. Its docstring is its description in
the report.
"""

import itertools
import json
from collections.abc import Callable
from random import Random
from typing import Literal, NamedTuple

from rows import (
    ACCOUNTS,
    LABELS,
    NEW_ISSUE,
    NEW_PAYMENT,
    STATUSES,
    WORDS,
    Row,
    any_account,
    any_issue,
    any_org,
    any_project,
    issue_row,
    key,
    moment,
    new_key,
    payment_row,
    text,
)

Kind = Literal["simple", "unnamed", "prepared", "reconnect"]
Statement = tuple[Kind, str, Row]
# A string is sent with the simple protocol.
Operation = list[str | Statement]


class Draws(Random):
    # The client for which an operation is being made. Concurrent clients use disjoint accounts,
    # so that their answers do not depend on timing.
    client = 0


Make = Callable[[Draws], Operation]


class Workload(NamedTuple):
    make: Make
    # The operations of all clients in one round.
    operations: int
    clients: int


WORKLOADS: dict[str, Workload] = {}
RECONNECT: Statement = ("reconnect", "", ())


def workload(operations: int, clients: int = 1) -> Callable[[Make], Make]:
    def register(make: Make) -> Make:
        WORKLOADS[make.__name__] = Workload(make, operations, clients)
        return make

    return register


def unnamed(sql: str, *values: object) -> Statement:
    return ("unnamed", sql, values)


def prepared(sql: str, *values: object) -> Statement:
    return ("prepared", sql, values)


def columns(table: str, names: str) -> str:
    return ", ".join(f'"{table}"."{name}"' for name in names.split())


def marks(count: int, first: int = 1) -> str:
    return ", ".join(f"${n}" for n in range(first, first + count))


ACCOUNT = "id org_id email name password is_active prefs created_at"
PROJECT = "id org_id owner_id name archived created_at"
ISSUE = (
    "id public_id project_id author_id assignee_id status priority title body meta created_at "
    "updated_at"
)


@workload(500)
def login(r: Draws) -> Operation:
    """three one-row reads, literals"""
    n = any_account(r)
    return [
        f"""SELECT {columns("session", "key account_id data expires_at")}
                FROM "session" WHERE ("session"."expires_at" > '{moment(r.random())}'::timestamptz
                AND "session"."key" = '{key("session", n)}') LIMIT 21""",
        f"""SELECT {columns("account", ACCOUNT)} FROM "account" WHERE "account"."id" = {n}
                LIMIT 21""",
        f"""SELECT 1 AS "a" FROM "account" WHERE UPPER("account"."email"::text) =
                UPPER('user{n}@example.com') LIMIT 1""",
    ]


@workload(150)
def listing(r: Draws) -> Operation:
    """count and first page of a 4-way join, literals"""
    where = f"""WHERE ("issue"."project_id" = '{any_project(r)}'::uuid AND "issue"."status" IN
                ('open', 'blocked'))"""
    return [
        f'SELECT COUNT(*) AS "__count" FROM "issue" {where}',
        f"""SELECT {columns("issue", ISSUE)}, {columns("project", PROJECT)},
                {columns("account", ACCOUNT)}, {columns("t4", ACCOUNT)} FROM "issue"
                INNER JOIN "project" ON ("issue"."project_id" = "project"."id")
                INNER JOIN "account" ON ("issue"."author_id" = "account"."id")
                LEFT OUTER JOIN "account" t4 ON ("issue"."assignee_id" = t4."id") {where}
                ORDER BY "issue"."created_at" DESC LIMIT 20""",
    ]


@workload(150)
def detail(r: Draws) -> Operation:
    """6-way and 3-way join for one row, unnamed"""
    n = any_issue(r)
    return [
        unnamed(
            f"""SELECT {columns("i", ISSUE)}, p.name, o.slug, o.plan, a.name, s.name, w.email
                FROM issue i JOIN project p ON p.id = i.project_id JOIN org o ON o.id = p.org_id
                JOIN account w ON w.id = p.owner_id JOIN account a ON a.id = i.author_id
                LEFT JOIN account s ON s.id = i.assignee_id WHERE i.id = $1 LIMIT $2""",
            n,
            1,
        ),
        unnamed(
            """SELECT c.id, c.body, c.created_at, a.name, o.name FROM comment c JOIN account a ON
                a.id = c.author_id JOIN org o ON o.id = a.org_id WHERE c.issue_id = $1
                ORDER BY c.created_at, c.id LIMIT $2 OFFSET $3""",
            n,
            50,
            0,
        ),
    ]


@workload(80)
def prefetch(r: Draws) -> Operation:
    """IN lists of 20 to 100 keys, unnamed"""
    ids = [any_issue(r) for _ in range(r.randint(20, 100))]
    return [
        unnamed(
            f"""SELECT {columns("comment", "id issue_id author_id body created_at")}
                FROM "public"."comment" WHERE "comment"."issue_id" IN ({marks(len(ids))})
                ORDER BY "comment"."id" OFFSET ${len(ids) + 1}""",
            *ids,
            0,
        ),
        unnamed(
            f"""SELECT il.issue_id, l.* FROM label l JOIN issue_label il ON l.id = il.label_id
                WHERE il.issue_id IN ({marks(len(ids))}) ORDER BY 1, 2""",
            *ids,
        ),
    ]


@workload(300)
def paging(r: Draws) -> Operation:
    """keyset page and two associations, prepared"""
    n = any_account(r)
    return [
        prepared(
            f"""SELECT {columns("issue", ISSUE)} FROM issue WHERE project_id = $1 AND created_at <
                $2 ORDER BY created_at DESC LIMIT $3""",
            any_project(r),
            moment(r.uniform(0.3, 1)),
            20,
        ),
        prepared(
            "SELECT payment.* FROM payment WHERE account_id = $1 ORDER BY id DESC LIMIT $2", n, 10
        ),
        prepared(
            """SELECT p.* FROM project p JOIN account a ON a.org_id = p.org_id
                WHERE a.id = $1 AND NOT archived ORDER BY p.name""",
            n,
        ),
    ]


@workload(80)
def nested(r: Draws) -> Operation:
    """nested JSON from lateral subqueries, unnamed"""
    return [
        unnamed(
            """SELECT i.id, i.title, c.list, l.list FROM issue i LEFT JOIN LATERAL (SELECT
                coalesce(jsonb_agg(jsonb_build_object('id', c.id, 'body', c.body, 'at',
                c.created_at, 'author', (SELECT jsonb_build_object('id', a.id, 'name', a.name)
                FROM account a WHERE a.id = c.author_id)) ORDER BY c.id), '[]') AS list
                FROM comment c WHERE c.issue_id = i.id) c ON true LEFT JOIN LATERAL (SELECT
                jsonb_agg(to_jsonb(l) ORDER BY l.id) AS list FROM issue_label il JOIN label l ON
                l.id = il.label_id WHERE il.issue_id = i.id) l ON true WHERE i.project_id = $1
                ORDER BY i.created_at DESC LIMIT $2""",
            any_project(r),
            20,
        )
    ]


@workload(40)
def jsonb(r: Draws) -> Operation:
    """containment by GIN, and a filter on a path"""
    wanted = json.dumps({"customer": f"c{r.randrange(1000)}", "source": r.choice(["web", "api"])})
    return [
        unnamed(
            """SELECT id, title, meta -> 'client' ->> 'os' FROM issue WHERE meta @> $1
                ORDER BY id LIMIT 50""",
            wanted,
        ),
        unnamed(
            """SELECT id FROM issue WHERE project_id = $1 AND (meta ->> 'points')::int > $2
                ORDER BY id""",
            any_project(r),
            8,
        ),
    ]


@workload(30)
def search(r: Draws) -> Operation:
    """ranked text search"""
    return [
        unnamed(
            """SELECT id, title FROM issue WHERE words @@ websearch_to_tsquery('english', $1)
        ORDER BY ts_rank(words, websearch_to_tsquery('english', $1)) DESC, id LIMIT 20""",
            " ".join(r.sample(WORDS[:800], r.randint(1, 2))),
        )
    ]


@workload(150)
def tenant(r: Draws) -> Operation:
    """a request under row-level security"""
    return [
        "BEGIN",
        "SET LOCAL ROLE tenant",
        unnamed("SELECT set_config('app.org', $1, true)", any_org(r)),
        prepared(
            """SELECT p.reference, p.amount, a.email FROM payment p JOIN account a ON a.id =
                p.account_id WHERE p.paid_at < $1 ORDER BY p.paid_at DESC LIMIT 20""",
            moment(r.random()),
        ),
        prepared("SELECT count(*) FROM account WHERE is_active"),
        "COMMIT",
    ]


@workload(4)
def dashboard(r: Draws) -> Operation:
    """numeric sums by date_trunc, and a ranking"""
    start = r.uniform(0, 0.5)
    period = f"paid_at >= '{moment(start)}' AND paid_at < '{moment(start + 0.5)}'"
    return [
        f"""SELECT date_trunc('month', paid_at AT TIME ZONE 'Europe/Berlin'), currency,
                sum(amount * (1 + tax_rate)), avg(amount), count(*) FILTER (WHERE status =
                'refunded') FROM payment WHERE {period} GROUP BY 1, 2 ORDER BY 1, 2""",
        f"""SELECT o.slug, sum(amount), count(DISTINCT account_id), rank() OVER (ORDER BY
                sum(amount) DESC) FROM payment JOIN org o ON o.id = org_id
                WHERE {period} AND status = 'paid' GROUP BY o.id ORDER BY 2 DESC LIMIT 10""",
        f"""SELECT date_trunc('week', paid_at), sum(amount) FROM payment
                WHERE org_id = '{any_org(r)}' GROUP BY 1 ORDER BY 1""",
    ]


@workload(100)
def create(r: Draws) -> Operation:
    """a row with 7 indexes and 3 foreign keys, and a child"""
    row = issue_row(r, 1 + r.random())
    return [
        "BEGIN",
        unnamed(f"INSERT INTO {NEW_ISSUE} VALUES ({marks(11)}) RETURNING id", *row),
        unnamed(
            "INSERT INTO comment VALUES ($1, lastval(), $2, $3, $4)",
            new_key(r),
            row[2],
            text(r, 15),
            row[-1],
        ),
        "COMMIT",
    ]


@workload(100)
def save(r: Draws) -> Operation:
    """UPDATE that fires an audit trigger, literals"""
    n = any_issue(r)
    return [
        "BEGIN",
        f"""SELECT {columns("issue", ISSUE)} FROM "issue" WHERE "issue"."id" = {n} LIMIT 21 FOR
                UPDATE""",
        f"""UPDATE "issue" SET "status" = '{r.choice(STATUSES)}', "assignee_id" =
                {any_account(r)}, "priority" = {r.randrange(5)}, "updated_at" =
                '{moment(1 + r.random())}'::timestamptz WHERE "issue"."id" = {n}""",
        "COMMIT",
    ]


@workload(150)
def upsert(r: Draws) -> Operation:
    """ON CONFLICT DO UPDATE of 10 rows, unnamed"""
    rows = [
        (n, "2025-01-01", r.randint(1, 9), f"{r.random():.4f}")
        for n in sorted(r.sample(range(1, 2000), 10))
    ]
    values = ", ".join(f"({marks(4, 4 * n + 1)})" for n in range(10))
    return [
        unnamed(
            f"""INSERT INTO usage VALUES {values} ON CONFLICT (account_id, day) DO UPDATE SET calls
                = usage.calls + excluded.calls, cost = usage.cost + excluded.cost RETURNING
                calls""",
            *itertools.chain(*rows),
        )
    ]


@workload(25)
def bulk(r: Draws) -> Operation:
    """INSERT of 100 rows with RETURNING, literals"""
    literals = "('{}'::uuid, '{}'::uuid, {}, {}, {}, '{}', '{}', '{}'::timestamptz)"
    rows = (literals.format(*payment_row(r, 1 + r.random())) for _ in range(100))
    return [f'INSERT INTO {NEW_PAYMENT} VALUES {", ".join(rows)} RETURNING "payment"."id"']


@workload(60)
def savepoints(r: Draws) -> Operation:
    """five get-or-creates, each in a savepoint"""
    steps: Operation = ["BEGIN"]
    n = any_issue(r)
    for label in r.sample(range(1, LABELS + 1), 5):
        name = f'"s{r.getrandbits(40)}"'
        steps += [
            f"""SELECT issue_id, label_id FROM issue_label WHERE issue_id = {n} AND label_id =
                {label} LIMIT 21""",
            f"SAVEPOINT {name}",
            f"""INSERT INTO issue_label (issue_id, label_id) VALUES ({n}, {label}) ON CONFLICT DO
                NOTHING RETURNING label_id""",
            f"{'ROLLBACK TO' if label % 5 == 0 else 'RELEASE'} SAVEPOINT {name}",
        ]
    return [*steps, "COMMIT"]


@workload(240, clients=8)
def requests(r: Draws) -> Operation:
    """8 clients: read, insert, update and commit, unnamed"""
    n = r.randrange(ACCOUNTS // 8) * 8 + r.client + 1
    return [
        unnamed(
            """SELECT a.id, a.name FROM session s JOIN account a ON a.id = s.account_id
                WHERE s.key = $1""",
            key("session", n),
        ),
        "BEGIN",
        unnamed(
            "INSERT INTO comment VALUES ($1, $2, $3, $4, $5) RETURNING id",
            new_key(r),
            any_issue(r),
            n,
            text(r, 15),
            moment(1),
        ),
        unnamed(
            "UPDATE session SET expires_at = $1 WHERE key = $2",
            moment(1 + r.random()),
            key("session", n),
        ),
        "COMMIT",
    ]


@workload(20)
def connect(r: Draws) -> Operation:
    """TLS, SCRAM, two settings and one query"""
    return [
        RECONNECT,
        "SET TIME ZONE 'UTC'",
        "SET client_min_messages TO warning",
        f"SELECT name FROM account WHERE id = {any_account(r)}",
    ]


@workload(1)
def migrate(r: Draws) -> Operation:
    """200 DDL statements in 20 transactions, with introspection"""
    steps: Operation = []
    for t in (f"m{r.getrandbits(40)}" for _ in range(20)):
        steps += [
            "BEGIN",
            f"""CREATE TABLE {t} (id bigint PRIMARY KEY GENERATED BY DEFAULT AS IDENTITY, name
                varchar(100) NOT NULL UNIQUE, account_id bigint NOT NULL, data jsonb, size integer,
                created_at timestamptz NOT NULL)""",
            f"""ALTER TABLE {t} ADD CONSTRAINT {t}_fk FOREIGN KEY (account_id) REFERENCES account
                (id) DEFERRABLE INITIALLY DEFERRED""",
            f"CREATE INDEX ON {t} (account_id)",
            f"CREATE INDEX ON {t} (name varchar_pattern_ops)",
            f"ALTER TABLE {t} ADD COLUMN flag boolean DEFAULT false NOT NULL",
            f"ALTER TABLE {t} ALTER COLUMN flag DROP DEFAULT",
            f"ALTER TABLE {t} ALTER COLUMN size TYPE bigint",
            f"ALTER TABLE {t} RENAME COLUMN data TO payload",
            f"ALTER TABLE {t} ADD CHECK (size >= 0)",
            f"COMMENT ON TABLE {t} IS 'a table'",
            f"""SELECT a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin,
                d.adrelid), a.attnotnull FROM pg_attribute a LEFT JOIN pg_attrdef d ON a.attrelid =
                d.adrelid AND a.attnum = d.adnum WHERE a.attrelid = '{t}'::regclass AND a.attnum > 0
                AND NOT a.attisdropped ORDER BY a.attnum""",
            "COMMIT",
        ]
    return steps


# Queries whose answers must be equal after all workloads.
CHECKS = [
    "select count(*), sum(priority), sum(assignee_id) from issue",
    "select count(*), sum(amount) from payment",
    "select count(*), sum(calls), sum(cost) from usage",
    "select count(*), sum(length(new::text)) from audit",
    "select count(*), sum(issue_id) from comment",
    "select count(*), sum(label_id) from issue_label",
]
