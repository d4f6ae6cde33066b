"""The monitors, with nodes that answer probes as the test says."""

import threading
import time
from collections.abc import Callable
from dataclasses import replace

import psycopg
import pytest
from test_routing import address, report

from quorate import _cluster
from quorate._config import Login
from quorate._node import NodeOptions
from quorate._password import PasswordSource
from quorate._routing import Report, Routing


class ScriptedNode:
    is_connected = True

    def __init__(self, host: str) -> None:
        self.load = 0
        self.answer: Callable[[], Report] = lambda: report(host, "primary")
        self.interrupted = threading.Event()
        self.ended = threading.Event()

    def probe(self, _password: str | None) -> Report:
        return self.answer()

    def open(self) -> None:
        pass

    def close(self) -> None:
        pass

    def interrupt(self) -> None:
        self.interrupted.set()

    def end_probes(self) -> None:
        self.ended.set()


def test_a_removed_node_is_watched_for_silence_while_it_is_in_use(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse() -> Report:
        raise psycopg.OperationalError("the node is shutting down")

    def stay_silent() -> Report:
        removed.interrupted.wait(60)
        return refuse()

    nodes = {host: ScriptedNode(host) for host in ("a1", "a2", "b1")}
    removed = nodes["a2"]
    monkeypatch.setattr(_cluster, "Node", lambda host, _options: nodes[host])
    monkeypatch.setattr(Login, "conninfo", lambda _login, one: one.host)
    options = NodeOptions(max_size=1, silence_timeout=1.0, configure=None)
    cluster = _cluster.Cluster(Login("host=a1"), Routing([address("a1")]), options, 0.05)
    try:
        cluster.start(30)
        removed.load, removed.answer = 1, refuse
        others = frozenset(map(address, ["a1", "b1"]))
        nodes["a1"].answer = lambda: replace(report("a1", "primary"), listed=others)
        nodes["b1"].answer = lambda: replace(report("b1", "standby"), listed=others)
        deadline = time.monotonic() + 30
        while "a2" in cluster.describe():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        removed.answer = stay_silent
        assert removed.interrupted.wait(10)
        removed.load = 0
        assert removed.ended.wait(10)
    finally:
        cluster.close()


def test_a_slow_password_callback_does_not_make_a_node_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def callback() -> str:
        time.sleep(0.8)
        return "token"

    node = ScriptedNode("a1")
    node.is_connected = False
    monkeypatch.setattr(_cluster, "Node", lambda _host, _options: node)
    options = NodeOptions(1, 0.4, None, PasswordSource(callback, 30))
    routing = Routing([address("a1")], discovery=False)
    cluster = _cluster.Cluster(Login("host=a1"), routing, options, 0.05)
    try:
        cluster.start(30)
        assert not node.interrupted.is_set()
    finally:
        cluster.close()
