"""The rows of the application benchmark, made from a seeded generator."""

import datetime
import itertools
import json
import uuid
from collections.abc import Iterator
from random import Random

Row = tuple[object, ...]

ORGS, ACCOUNTS, PROJECTS, ISSUES, LABELS, PAYMENTS = 100, 5_000, 300, 30_000, 50, 100_000
SYLLABLES = (
    "ba de fi go ku la me ni po ru sa te vi wo",
    "ban der fil gor kul lam men nip por rus sat tev",
    "ak om ut ix ol ub az ip ok um",
)
WORDS = ["".join(parts) for parts in itertools.product(*map(str.split, SYLLABLES))]
STATUSES = ["open"] * 3 + ["closed"] * 6 + ["blocked"]


def key(kind: str, number: int) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{kind}{number}"))


def new_key(r: Random) -> str:
    return str(uuid.UUID(int=r.getrandbits(128), version=4))


def text(r: Random, count: int) -> str:
    return " ".join(WORDS[int(len(WORDS) * r.random() ** 2)] for _ in range(count))


def moment(share: float) -> str:
    """The time at this share of the two years that the data covers."""
    return str(
        datetime.datetime(2023, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(days=730 * share)
    )


def any_account(r: Random) -> int:
    return r.randint(1, ACCOUNTS)


def any_issue(r: Random) -> int:
    return r.randint(1, ISSUES)


def any_org(r: Random) -> str:
    return key("org", r.randrange(ORGS))


def any_project(r: Random) -> str:
    return key("project", r.randrange(PROJECTS))


def meta(r: Random) -> str:
    return json.dumps(
        {
            "source": r.choice(["web", "api", "mail"]),
            "customer": f"c{r.randrange(1000)}",
            "tags": text(r, 3).split(),
            "client": {"os": r.choice(["linux", "mac", "windows"]), "version": r.randrange(40)},
            "points": r.randrange(13),
        }
    )


def issue_row(r: Random, share: float) -> Row:
    return (
        new_key(r),
        any_project(r),
        any_account(r),
        any_account(r),
        r.choice(STATUSES),
        r.randrange(5),
        text(r, 5),
        text(r, 25),
        meta(r),
        moment(share),
        moment(share),
    )


def payment_row(r: Random, share: float) -> Row:
    account = any_account(r)
    return (
        new_key(r),
        key("org", account % ORGS),
        account,
        f"{r.randrange(100, 500_000) / 100:.2f}",
        r.choice(["0.19", "0.075", "0"]),
        r.choice(["USD", "EUR", "GBP"]),
        r.choice(["paid"] * 9 + ["refunded"]),
        moment(share),
    )


NEW_ISSUE = (
    "issue (public_id, project_id, author_id, assignee_id, status, priority, title, body, meta, "
    "created_at, updated_at)"
)
NEW_PAYMENT = "payment (reference, org_id, account_id, amount, tax_rate, currency, status, paid_at)"


def tables(r: Random) -> Iterator[tuple[str, list[Row]]]:
    yield (
        "org",
        [
            (key("org", n), f"org-{n}", text(r, 2), r.choice(["free", "team", "large"]), moment(0))
            for n in range(ORGS)
        ],
    )
    yield (
        "account (org_id, email, name, password, is_active, prefs, created_at)",
        [
            (
                key("org", n % ORGS),
                f"user{n}@example.com",
                text(r, 2),
                key("password", n) * 2,
                n % 20 > 0,
                meta(r),
                moment(n / ACCOUNTS),
            )
            for n in range(1, ACCOUNTS + 1)
        ],
    )
    yield (
        "session",
        [
            (key("session", n), n, text(r, 20), moment(1 + r.random()))
            for n in range(1, ACCOUNTS + 1)
        ],
    )
    yield (
        "project",
        [
            (
                key("project", n),
                key("org", n % ORGS),
                any_account(r),
                f"{text(r, 2)} {n}",
                n % 10 == 0,
                moment(0),
            )
            for n in range(PROJECTS)
        ],
    )
    yield NEW_ISSUE, [issue_row(r, n / ISSUES) for n in range(ISSUES)]
    yield (
        "comment",
        [
            (new_key(r), any_issue(r), any_account(r), text(r, 15), moment(n / ISSUES / 2))
            for n in range(2 * ISSUES)
        ],
    )
    yield "label (name, color)", [(WORDS[n], f"#{r.getrandbits(24):06x}") for n in range(LABELS)]
    yield (
        "issue_label (issue_id, label_id)",
        [(n, label) for n in range(1, ISSUES + 1) for label in r.sample(range(1, LABELS + 1), 2)],
    )
    yield NEW_PAYMENT, [payment_row(r, n / PAYMENTS) for n in range(PAYMENTS)]
