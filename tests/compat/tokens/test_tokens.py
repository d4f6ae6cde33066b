"""Clients log in with the tokens of a real OpenID Connect provider.

The tests share one node, one provider and the running pools. Each leaves the provider running, and
the pools with a valid token.
"""

import json
import os
import threading
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest

import quorate
from clients import WHO, Clients, Console, output
from nodes import PROGRAM, Node, run, wait_for
from provider import SCOPE, Provider

ACCEPTED = "jwt:app"
REFUSED = 'token authentication failed for user "app"'
RULES = """
hostssl all admin all scram-sha-256
hostssl all ann   all oauth {options} scope="{scope}"
hostssl all all   all jwt {options} scope=sql
"""
SCHEMA = """
CREATE ROLE app LOGIN;
CREATE ROLE ann LOGIN;
CREATE TABLE account (id int PRIMARY KEY, balance bigint);
CREATE TABLE ledger (transfer int, source int, target int, amount int);
GRANT ALL ON account, ledger TO app
"""


@dataclass
class System:
    provider: Provider
    node: Node
    clients: Clients

    def sql(self, text: str) -> list[Any]:
        password = (self.node.data_dir / "admin-password").read_text().strip()
        with psycopg.connect(self.clients.url("admin"), password=password) as connection:
            return [row[0] for row in connection.execute(text.encode())]

    def assert_logins(self, token: str, expected: str) -> None:
        results = self.clients.log_in(token) | {"console": Console(self.node, token).who()}
        assert results == dict.fromkeys(results, expected)

    def assert_all_work(self, token: str) -> None:
        """Also ends the pools' sessions, so that they must call back for the new token."""
        self.assert_logins(token, ACCEPTED)
        self.sql(
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'"
        )
        numbers = self.clients.commit_with_each_pool()
        assert (
            self.sql(f"SELECT transfer FROM ledger WHERE transfer >= {numbers[0]} ORDER BY 1")
            == numbers
        )

    def assert_device_flow_works(self) -> None:
        assert self.clients.log_in_by_oauth(self.provider.device_flow) == "oauth:ann"
        if program := os.environ.get("OAUTH_PSQL"):
            assert self.clients.log_in_by_libpq_flow(program) == "oauth:ann"

    def warns_of_the_outage(self) -> bool:
        return "cannot be refreshed" in run("status", "--data-dir", self.node.data_dir)


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Iterator[System]:
    folder = tmp_path_factory.mktemp("tokens")
    with ExitStack() as stack:
        provider = Provider(folder)
        stack.callback(provider.stop)
        provider.start("RS256")
        options = f"issuer={provider.issuer} ca={provider.ca_file} audience=shop-db"
        (folder / "pg_hba.conf").write_text(RULES.format(options=options, scope=SCOPE))
        node = Node(folder, "--hba-file", str(folder / "pg_hba.conf"), is_secure=True)
        stack.callback(node.close)
        run("sql", "--data-dir", node.wait_ready().data_dir, "-c", SCHEMA)
        (folder / "token").write_text(provider.token())
        system = System(provider, node, Clients(stack, node, provider, folder / "token"))
        system.clients.commit_with_each_pool()
        yield system


def algorithm(token: str) -> str:
    return str(json.loads(urlsafe_b64decode(token.split(".")[0] + "=="))["alg"])


def spoiled(valid: str, other: str) -> list[str]:
    """Returns `valid` without a signature, and with that of another token."""
    header, claims, _ = valid.split(".")
    unsigned = urlsafe_b64encode(b'{"alg":"none"}').decode().rstrip("=")
    return [f"{unsigned}.{claims}.", f"{header}.{claims}.{other.split('.')[2]}"]


def test_bad_tokens_are_refused_alike(system: System) -> None:
    provider = system.provider
    valid, largest = provider.token(), provider.token("padded:11600")
    unusual = [provider.token(kind) for kind in ("expired:120", "other", "padded:12000")]
    assert 16_000 < len(largest) <= 16_384 < len(unusual[-1])
    for token in [*unusual, *spoiled(valid, largest)]:
        system.assert_logins(token, REFUSED)
    system.assert_logins(largest, ACCEPTED)


def test_bad_bearer_tokens_are_refused_alike(system: System) -> None:
    provider = system.provider
    discovery = f"{provider.issuer}/.well-known/openid-configuration"
    valid = provider.device_flow(discovery, SCOPE)
    kinds = ("expired:120", "other", "padded:12000")
    unusual = [provider.device_flow(discovery, SCOPE, kind) for kind in kinds]
    for token in [*unusual, *spoiled(valid, provider.token())]:
        refusal = system.clients.log_in_by_oauth(lambda *_, token=token: token)
        assert refusal == 'OAuth bearer authentication failed for user "ann"'
    assert system.clients.log_in_by_oauth(lambda *_: valid) == "oauth:ann"
    assert Console(system.node, valid, "ann").who().endswith(":ann")


def test_the_shell_runs_its_command_for_each_connection(system: System, tmp_path: Path) -> None:
    shell = [PROGRAM, "sql", "--data-dir", str(system.node.data_dir), "--user", "app"]
    shell += ["--format", "csv", "-c", WHO, "-c", r"\c", "-c", WHO]
    token, calls = system.provider.token(), tmp_path / "calls"
    # Neither may lose against the password of admin in the data directory.
    for variables in [
        {"QUORATE_PASSWORD_COMMAND": f"echo >>'{calls}'; echo {token}", "PGPASSWORD": "wrong"},
        {"PGPASSWORD": token},
    ]:
        assert output(shell, **variables).split() == ["system_user", ACCEPTED] * 2
    assert calls.read_text() == "\n\n"
    failure = output(shell, QUORATE_PASSWORD_COMMAND=f"echo {token}; exit 3")
    assert failure == "quorate sql: error: the password command failed: exit status: 3"
    unverified = output([*shell, "--insecure"], QUORATE_PASSWORD_COMMAND=f"echo {token}")
    assert unverified.endswith("a token needs verified TLS; remove --insecure")


def test_the_python_pool_outlasts_a_failing_callback(system: System) -> None:
    token, is_down = system.provider.token(), threading.Event()

    def callback() -> str:
        if is_down.is_set():
            raise RuntimeError("no provider")
        return token

    url = system.clients.url("app")
    with quorate.Pool(url, password_callback=callback, silence_timeout=60, timeout=3) as pool:
        with ExitStack() as stack:
            held = stack.enter_context(pool.writer())
            is_down.set()
            with pytest.raises(quorate.Unavailable, match="failed: RuntimeError") as caught:
                for _ in range(16):
                    stack.enter_context(pool.writer())
            assert "primary in epoch" in str(caught.value)
            assert token not in f"{caught.value!r} {pool!r} {held!r} {held.info.dsn}"
        assert pool.read(lambda db: db.execute(WHO).fetchone()) == (ACCEPTED,)
        is_down.clear()
        with ExitStack() as stack:
            for _ in range(4):
                newest = stack.enter_context(pool.writer())
            assert newest.execute(WHO).fetchone() == (ACCEPTED,)


def test_logins_follow_key_rotations(system: System) -> None:
    provider, tokens = system.provider, {}
    for keys in [("RS256",), ("RS256", "ES256"), ("ES256", "PS256")]:
        provider.start(*keys)
        tokens[keys[-1]] = token = provider.token()
        assert algorithm(token) == keys[-1]
        system.assert_all_work(token)
        system.assert_device_flow_works()
        if "RS256" in keys:
            tab = Console(system.node, tokens["RS256"])
            assert tab.who() == ACCEPTED
    system.assert_logins(tokens["RS256"], REFUSED)
    assert "no longer accepted" in (ended := tab.who()) and ended.endswith("sign in again")
    system.assert_logins(tokens["ES256"], ACCEPTED)


def test_logins_outlast_an_outage_and_a_restart_in_it(system: System) -> None:
    provider = system.provider
    token, expired = provider.token(), provider.token("expired:120")
    bearer = provider.device_flow(f"{provider.issuer}/.well-known/openid-configuration", SCOPE)
    provider.stop()
    system.sql("SELECT pg_reload_conf()")
    for is_restarted in (False, True):
        if is_restarted:
            system.node.kill()
            system.node.restart()
        wait_for(system.warns_of_the_outage, "the warning")
        system.assert_all_work(token)
        assert system.clients.log_in_by_oauth(lambda *_: bearer) == "oauth:ann"
        assert Console(system.node, expired).who() == REFUSED
    provider.start("ES384")
    system.assert_all_work(provider.token())
    system.assert_device_flow_works()
    assert not system.warns_of_the_outage()
