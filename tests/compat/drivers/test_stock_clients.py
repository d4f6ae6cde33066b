"""Unmodified clients find the primary and the readers, with and without `quorate endpoint`.

READERS is the number of reader nodes in the balancing test, and CONNECTS that of its connections.
"""

import os
import subprocess
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dns.message
import dns.query
import psycopg
import pytest

from nodes import ENVIRONMENT, PROGRAM, Endpoint, GlobalDatabase, Node, free_port, url, wait_for

READERS = int(os.environ.get("READERS", 3))
CONNECTS = int(os.environ.get("CONNECTS", 150))
WHERE = "SELECT region, pg_is_in_recovery() FROM sys.topology WHERE is_self"


def ask(conninfo: str, sql: str = WHERE, **options: Any) -> tuple[Any, ...]:
    with psycopg.connect(conninfo, autocommit=True, **options) as connection:
        return connection.execute(sql.encode()).fetchall()[0]


def assert_cancels(
    connection: psycopg.Connection[Any], after_each: Callable[[], object] = lambda: None
) -> None:
    def is_cancelled() -> bool:
        connection.cancel_safe()
        after_each()
        return statement.done()

    connection.autocommit = True
    with ThreadPoolExecutor() as threads:
        statement = threads.submit(connection.execute, "SELECT pg_sleep(30)")
        wait_for(is_cancelled, "the end of the statement")
    assert isinstance(statement.exception(), psycopg.errors.QueryCanceled)


def test_clients_follow_a_switchover_and_back(database: GlobalDatabase) -> None:
    hosts = ",".join(node.sql_addr for node in database.nodes)
    # SIGQUIT makes a Java program that hangs print its stacks.
    java = ["timeout", "-s", "QUIT", "-k", "5", "90", "java", "-XX:TieredStopAtLevel=1"]
    with Endpoint(database.standby, "--dns-addr", "127.0.0.1:0") as endpoint:
        for primary, standby in [("west", "east"), ("east", "west")]:
            database.switch_over()
            for nodes in (database.nodes, database.nodes[::-1]):
                for wanted in ("read-write", "primary", "read-only", "standby", "prefer-standby"):
                    found = (
                        (primary, False) if wanted in ("read-write", "primary") else (standby, True)
                    )
                    assert ask(url(nodes), target_session_attrs=wanted) == found, wanted
            command = [*java, "TargetServerType", hosts]
            printed = subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout
            assert printed.split() == [primary, standby, standby], printed
            writers = sorted(node.sql_addr for node in database.primary)
            readers = sorted(node.sql_addr for node in database.standby)
            endpoint.wait_event(
                lambda event, both=(writers, readers): (
                    (sorted(event["writers"]), sorted(event["readers"])) == both
                )
            )
            assert ask(endpoint.url("writer")) == (primary, False)
            assert ask(endpoint.url("reader")) == (standby, True)
        host, port = endpoint.listening["dns_addr"].split(":")
        for transport in (dns.query.udp, dns.query.tcp):
            question = dns.message.make_query("writer.quorate.internal", "A", use_edns=0)
            (records,) = transport(question, host, port=int(port), timeout=30).answer
            assert (records.ttl, [one.address for one in records]) == (
                5,
                [database.primary[0].host],
            )


def test_a_cancel_request_reaches_the_node_of_the_session(database: GlobalDatabase) -> None:
    with Endpoint(database.primary) as endpoint:
        for service in ("writer", "writer", "writer", "reader"):
            for mode in ("disable", "prefer"):
                with psycopg.connect(endpoint.url(service), sslmode=mode) as connection:
                    assert_cancels(connection)


def test_tls_and_encrypted_cancel_requests_pass_through(
    secure_node: Node, start: Callable[..., Node]
) -> None:
    certs = secure_node.data_dir / "certs"
    login = {
        "password": (secure_node.data_dir / "admin-password").read_text().strip(),
        "sslrootcert": str(certs / "ca.crt"),
        "sslmode": "verify-full",
        "channel_binding": "require",
    }
    options = ("--standby-of", secure_node.node_addr, "--certs-dir", str(certs))
    start(*options, is_secure=True).wait_ready()
    with Endpoint([secure_node]) as endpoint:
        endpoint.wait_event(lambda event: len(event["readers"]) == 2)
        for negotiation in ("postgres", "direct"):
            settings: dict[str, Any] = login | {"sslnegotiation": negotiation}
            with psycopg.connect(endpoint.url("reader"), **settings) as connection:
                # The two readers take turns, so every request goes to the other cluster.
                assert_cancels(connection, after_each=lambda: ask(endpoint.url("reader"), **login))
        with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
            ask(endpoint.url("writer"), **login | {"password": "wrong"})


def test_refusals_have_their_causes(node: Node, secure_node: Node) -> None:
    def refusal(seeds: str, address: str) -> tuple[int, str]:
        command = [PROGRAM, "endpoint", "--seeds", seeds, "--writer-addr", address]
        ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=60)
        return ended.returncode, ended.stderr

    code, message = refusal(f"{node.http_addr},{secure_node.http_addr}", "127.0.0.1:0")
    assert code == 2 and "different global databases" in message
    assert refusal(node.http_addr, node.sql_addr)[0] == 5
    with Endpoint([node], "--tag-addr", "batch=127.0.0.1:0", "--hold", "100ms") as endpoint:
        address = endpoint.listening["tag_addrs"]["batch"]
        with pytest.raises(psycopg.OperationalError, match=r'FATAL: .* no node with tag "batch"'):
            ask(f"postgresql://admin@{address}/postgres")


def test_connections_are_balanced_over_all_readers(start: Callable[..., Node]) -> None:
    def node_id(_: int) -> int:
        with psycopg.connect(endpoint.url("reader"), sslmode="disable") as connection:
            assert connection.info.parameter_status("in_hot_standby") == "on"
            return connection.info.backend_pid // 1_000_000

    first = start("--adjudicators", "1").wait_ready()
    for _ in range(READERS):
        reader = ("--role", "gateway", "--reader-addr", f"{first.host}:{free_port()}")
        start("--join", first.node_addr, *reader).wait_ready()
    with Endpoint([first]) as endpoint:
        endpoint.wait_event(lambda event: len(event["readers"]) == READERS)
        used = Counter(map(node_id, range(CONNECTS)))
    print(f"connections by node: {dict(used)}")
    assert sorted(used) == list(range(2, READERS + 2))
    assert all(abs(count * READERS / CONNECTS - 1) <= 0.1 for count in used.values())
