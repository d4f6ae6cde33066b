"""Both drivers and both recipes make transfers through faults. Each must be applied exactly once.

TRANSFERS is the number for each client, ROUNDS how often each kind of fault occurs, and SEED
chooses their order and their victims. CLIENTS selects some of rust, python, jdbc and node.
"""

import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg

import relay
from nodes import Endpoint, GlobalDatabase, Node, url, wait_for

TRANSFERS = int(os.environ.get("TRANSFERS", 300))
ROUNDS = int(os.environ.get("ROUNDS", 1))
SEED = int(os.environ.get("SEED", 1))
CLIENTS = os.environ.get("CLIENTS", "rust,python,jdbc,node")
SOURCES = Path(__file__).parents[3] / "clients"
# The transfers that are submitted together with a fault.
BURST = 40


def commands(database: GlobalDatabase) -> dict[str, list[str]]:
    """The drivers get two seeds of one cluster, and must discover the rest."""
    seeds, hosts = database.primary[:2], ",".join(node.sql_addr for node in database.nodes)
    # prepareThreshold=0 lets the relay see the text of every COMMIT.
    jdbc = (
        f"jdbc:postgresql://{hosts}/jdbc?user=admin&sslmode=disable&targetServerType=primary"
        "&loadBalanceHosts=true&hostRecheckSeconds=1&socketTimeout=5&prepareThreshold=0"
    )
    return {
        "rust": [os.environ["RUST_TRANSFERS"], url(seeds, "rust")],
        "python": [sys.executable, f"{SOURCES}/python/examples/transfers.py", url(seeds, "python")],
        "jdbc": ["java", "-XX:TieredStopAtLevel=1", "Transfers", jdbc],
        "node": [
            *("node", f"{SOURCES}/recipes/node-postgres/transfers.js"),
            *(url([node], "node") for node in database.nodes),
        ],
    }


class Client:
    """A program that reads transfer numbers, and prints each when it has committed."""

    def __init__(self, name: str, command: list[str]) -> None:
        self.name = name
        self._acknowledged: list[int] = []
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._process.stdout
        with self._process.stdout as lines:
            for line in lines:
                self._acknowledged.append(int(line))

    def submit(self, numbers: range) -> None:
        assert self._process.stdin
        self._process.stdin.write("".join(f"{number}\n" for number in numbers))
        self._process.stdin.flush()

    def count(self) -> int:
        assert self._process.poll() is None, f"an error reached the {self.name} client"
        return len(self._acknowledged)

    def finish(self) -> list[int]:
        assert self._process.stdin
        self._process.stdin.close()
        assert self._process.wait(60) == 0, self.name
        return sorted(self._acknowledged)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


class Campaign:
    def __init__(self, database: GlobalDatabase, clients: list[Client]) -> None:
        self._database = database
        self._clients = clients
        self._random = random.Random(SEED)
        self._submitted = 0

    def run(self) -> None:
        faults = [self._kill, self._pause, self._cut, self._switch_over] * ROUNDS
        self._random.shuffle(faults)
        assert len(faults) * (BURST + 1) <= TRANSFERS, "too few transfers for the faults"
        for index, fault in enumerate(faults, 1):
            end = TRANSFERS * index // len(faults)
            self._submit(end - BURST)
            self._wait()
            started = time.monotonic()
            fault(end)
            self._wait()
            print(f"{end:6} {fault.__name__[1:]:12} {time.monotonic() - started:.1f} s")

    def _submit(self, end: int) -> None:
        for client in self._clients:
            client.submit(range(self._submitted, end))
        self._submitted = end

    def _wait(self) -> None:
        for client in self._clients:
            wait_for(lambda one=client: one.count() == self._submitted, client.name, 1_800)

    def _burst(self, end: int) -> None:
        """Return while transfers are running."""
        threshold = self._submitted + self._random.randint(1, BURST // 4)
        self._submit(end)
        wait_for(
            lambda: any(one.count() >= threshold for one in self._clients), "the first commits"
        )

    def _outage(self, end: int, fault: Callable[[Node], Iterator[None]]) -> None:
        victim = self._random.choice(self._database.primary)
        self._burst(end)
        with contextmanager(fault)(victim):
            if len(self._database.primary) > 1:
                self._wait()
            else:
                # The length of the outage: the clients can only wait for a lone node.
                time.sleep(3)

    def _kill(self, end: int) -> None:
        def fault(node: Node) -> Iterator[None]:
            node.kill()
            yield
            node.restart()

        self._outage(end, fault)

    def _pause(self, end: int) -> None:
        def fault(node: Node) -> Iterator[None]:
            with node.paused():
                yield
            node.wait_ready()

        self._outage(end, fault)

    def _cut(self, end: int) -> None:
        for client in self._clients:
            relay.pending[client.name].extend(self._random.sample(list(relay.Cut) * 2, 8))
        self._submit(end)
        self._wait()
        assert not any(relay.pending[client.name] for client in self._clients)

    def _switch_over(self, end: int) -> None:
        """Transfers are submitted for as long as it takes, some with their COMMIT cut."""
        switch = threading.Thread(target=self._database.switch_over)
        before = self._database.primary
        switch.start()
        while switch.is_alive() and self._submitted < end - 4:
            for client in self._clients:
                relay.pending[client.name].append(relay.Cut.DURING)
            self._submit(self._submitted + 4)
            self._wait()
        switch.join()
        assert self._database.primary is not before
        self._submit(end)


def create_bank(node: Node, name: str) -> None:
    with node.connect() as connection:
        connection.execute(f"CREATE DATABASE {name}".encode())
    with node.connect(name) as connection:
        connection.execute("CREATE TABLE account (id int PRIMARY KEY, balance bigint)")
        # No key, so that a transfer that is applied twice shows as two rows.
        connection.execute("CREATE TABLE ledger (transfer int, source int, target int, amount int)")
        connection.execute("INSERT INTO account SELECT n, 0 FROM generate_series(0, 99) n")


def check_bank(node: Node, name: str, transfers: int = TRANSFERS) -> None:
    with node.connect(name) as connection:
        ledger = connection.execute("SELECT * FROM ledger ORDER BY transfer").fetchall()
        balances = dict(connection.execute("SELECT id, balance FROM account").fetchall())
    assert [row[0] for row in ledger] == list(range(transfers)), name
    expected: Counter[int] = Counter()
    for _, source, target, amount in ledger:
        expected[source] -= amount
        expected[target] += amount
    assert balances == {account: expected[account] for account in range(100)}, name


def test_every_transfer_is_applied_exactly_once(database: GlobalDatabase) -> None:
    print(f"replay: {SEED=} {TRANSFERS=} {ROUNDS=} {CLIENTS=} tests/run failover")
    with ExitStack() as stack:
        clients = []
        for name in CLIENTS.split(","):
            create_bank(database.primary[0], name)
            clients.append(Client(name, commands(database)[name]))
            stack.callback(clients[-1].kill)
        Campaign(database, clients).run()
        for client in clients:
            assert client.finish() == list(range(TRANSFERS)), client.name
            check_bank(database.primary[0], client.name)
    if len(database.primary) == 1:
        database.switch_over()


def test_clients_and_the_endpoint_follow_a_failover(start: Callable[..., Node]) -> None:
    def transfer(numbers: range, meanwhile: Callable[[], None] = lambda: None) -> None:
        for client in clients:
            client.submit(numbers)
        meanwhile()
        wait_for(lambda: all(one.count() == numbers.stop for one in clients), "the transfers")

    def writer_region() -> list[tuple[str]]:
        with psycopg.connect(endpoint.url("writer")) as connection:
            return connection.execute("SELECT region FROM sys.topology WHERE is_self").fetchall()

    database, names = GlobalDatabase(start, voters=1), CLIENTS.split(",")
    old, new = database.nodes
    with ExitStack() as stack, Endpoint([old]) as endpoint:
        clients = []
        for name in names:
            create_bank(old, name)
            clients.append(Client(name, commands(database)[name]))
            stack.callback(clients[-1].kill)
        transfer(range(BURST))
        endpoint.wait_event(lambda event: new.sql_addr in event["readers"])
        # A failover may lose acknowledged commits, so let them arrive first.
        with old.connect() as connection:
            connection.execute("CREATE TABLE last ()")
        with new.connect() as connection:
            exists = "SELECT FROM pg_tables WHERE tablename = 'last'"
            wait_for(lambda: connection.execute(exists).rowcount, "the standby")
        old.kill()
        transfer(range(BURST, 2 * BURST), meanwhile=database.fail_over)
        assert writer_region() == [("west",)]

        old.restart()
        transfer(range(2 * BURST, 3 * BURST))
        endpoint.wait_event(lambda event: event["readers"] == [old.sql_addr])
        assert writer_region() == [("west",)]
        for client in clients:
            assert client.finish() == list(range(3 * BURST)), client.name
            check_bank(new, client.name, 3 * BURST)
