"""Routing and connection strings. Host `a2` is node 2 of cluster `a`, in region `a`."""

import math
from dataclasses import replace
from typing import Any

import pytest

import quorate
from quorate._config import Address, Login
from quorate._routing import ROUND_TRIP_SAMPLES, Access, Health, Report, Routing, Startup


def address(host: str) -> Address:
    return Address(host, 5432)


def report(host: str, role: str, epoch: int = 1) -> Report:
    return Report(
        global_id="g",
        epoch=epoch,
        cluster_id=host[0],
        node_id=int(host[1:]),
        role=role,
        lag_seconds=2.0 if role == "standby" else None,
        region=host[0],
        is_ready=True,
        is_read_only=role != "primary",
        listed=frozenset(map(address, ["a1", "a2", "b1"])),
        round_trip=0.001,
    )


def hear(routing: Routing, host: str, role: str, epoch: int = 1, **changes: Any) -> None:
    routing.answered(address(host), replace(report(host, role, epoch), **changes))


def chosen(routing: Routing) -> tuple[str, ...]:
    """Return the writers and the readers."""
    return tuple(" ".join(one.host for one in routing.choose(access)) for access in Access)


def primary_and_standby(**options: Any) -> Routing:
    """Standbys serve reads, unless the options change that."""
    options.setdefault("max_lag", math.inf)
    routing = Routing(map(address, ["a1", "alias"]), **options)
    for host, role in [("a1", "primary"), ("a2", "primary"), ("b1", "standby")]:
        hear(routing, host, role)
    return routing


def test_without_max_lag_an_unreachable_primary_leaves_no_reader() -> None:
    routing = primary_and_standby(max_lag=None)
    assert chosen(routing) == ("a1 a2", "a1 a2")
    hear(routing, "a2", "primary", is_read_only=True)
    assert chosen(routing) == ("a1", "a2")
    routing.failed(address("a1"), "no answer", Health.SILENT)
    routing.failed(address("a2"), "refused")
    assert chosen(routing) == ("", "")


@pytest.mark.parametrize(
    "news", [("a1", "switching", 1), ("b1", "primary", 1), ("a1", "fenced", 2)]
)
def test_without_max_lag_a_disputed_primary_gets_no_reads(news: tuple[str, str, int]) -> None:
    routing = primary_and_standby(max_lag=None)
    hear(routing, *news)
    assert chosen(routing) == ("", "")


def test_a_standby_that_has_diverged_gets_no_reads() -> None:
    routing = primary_and_standby()
    hear(routing, "b1", "standby", lag_seconds=None)
    assert chosen(routing) == ("a1 a2", "a1 a2")


def test_writes_never_return_to_an_earlier_epoch() -> None:
    routing = primary_and_standby()
    assert chosen(routing) == ("a1 a2", "b1")
    hear(routing, "a1", "switching")
    assert chosen(routing) == ("", "a1 b1")
    hear(routing, "b1", "primary", 2)
    assert chosen(routing) == ("b1", "b1")
    routing.failed(address("b1"), "no answer", Health.SILENT)
    assert chosen(routing) == ("", "")


def test_two_primaries_of_one_epoch_get_no_writes() -> None:
    routing = primary_and_standby()
    hear(routing, "b1", "primary")
    assert routing.choose(Access.WRITE) == []


def test_unready_and_fenced_nodes_are_skipped() -> None:
    routing = primary_and_standby()
    hear(routing, "a1", "primary", is_ready=False)
    hear(routing, "b1", "fenced")
    assert chosen(routing) == ("a2", "a2")


def test_a_near_writer_serves_reads_rather_than_a_distant_standby() -> None:
    routing = primary_and_standby()
    for _ in range(ROUND_TRIP_SAMPLES):
        assert chosen(routing) == ("a1 a2", "b1")
        hear(routing, "b1", "standby", round_trip=0.08)
    assert chosen(routing) == ("a1 a2", "a1 a2")


def test_options_narrow_the_choice() -> None:
    assert chosen(primary_and_standby(region="a")) == ("a1 a2", "a1 a2")
    assert chosen(primary_and_standby(max_lag=1)) == ("a1 a2", "a1 a2")
    assert chosen(primary_and_standby(discovery=False)) == ("a1", "a1")


def test_a_seed_is_used_only_while_the_advertised_address_is_down() -> None:
    routing = primary_and_standby()
    routing.answered(address("alias"), report("a2", "primary"))
    assert chosen(routing)[0] == "a1 a2"
    routing.failed(address("a2"), "refused")
    assert chosen(routing)[0] == "a1 alias"


def test_a_removed_node_is_forgotten() -> None:
    routing = primary_and_standby()
    routing.failed(address("a2"), "refused")
    routing.failed(address("b1"), "refused")
    hear(routing, "a1", "primary", listed=frozenset([address("a1")]))
    routing.failed(address("b1"), "refused")
    assert routing.addresses() == set(map(address, ["a1", "a2", "alias"]))


def test_a_foreign_seed_changes_no_route() -> None:
    routing = primary_and_standby()
    assert routing.startup() is Startup.PROBING
    routing.answered(address("alias"), replace(report("x1", "primary", 9), global_id="other"))
    assert routing.startup() is Startup.MIXED_SEEDS
    assert chosen(routing) == ("a1 a2", "b1")


def test_every_host_is_a_seed() -> None:
    seeds = Login("postgresql://u@one:1,[::1]:2,three/d").seeds
    assert list(map(str, seeds)) == ["one:1", "[::1]:2", "three:5432"]
    assert Login("host=one,two port=7").seeds == [("one", 7), ("two", 7)]


@pytest.mark.parametrize(
    "conninfo",
    [
        "host=/tmp",
        "host=a hostaddr=127.0.0.1",
        "host=a,b,c port=1,2",
        "host=a port=70000",
        "host=a target_session_attrs=read-write",
        "host=a colour=red",
    ],
)
def test_settings_that_would_be_ignored_are_refused(conninfo: str) -> None:
    with pytest.raises(quorate.ConfigError):
        Login(conninfo)


def test_removed_standby_gets_neither_reads_nor_writes() -> None:
    routing = primary_and_standby()
    hear(routing, "a1", "primary", clusters=frozenset("ab"))
    assert chosen(routing) == ("a1 a2", "b1")
    hear(routing, "a1", "primary", clusters=frozenset("a"))
    assert chosen(routing) == ("a1 a2", "a1 a2")
    hear(routing, "b1", "primary", 2, clusters=frozenset("ab"))
    assert chosen(routing) == ("a1 a2", "a1 a2")


def test_epoch_of_an_independent_cluster_is_forgotten() -> None:
    routing = primary_and_standby()
    hear(routing, "b1", "primary", 2)
    hear(routing, "b1", "primary", 2, global_id="other")
    assert chosen(routing) == ("a1 a2", "a1 a2")
