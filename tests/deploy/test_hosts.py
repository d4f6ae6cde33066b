"""Three nodes and an endpoint on separate hosts, set up by the commands of the manual, under load and faults."""

import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from harness import ENVIRONMENT, PSQL, run, wait_for
from hosts import FREEZE, MEMORY, NODES, THAW, Host, HostCase, control_disk, main, manual
from load import Load

# Longer than the set-up. A node renews its certificate when half is left.
CERTIFICATE_LIFETIME = "90s"
# The host of the endpoint and the clients; the manual's name for it.
ENDPOINT = "db.example.com"
SSL_REQUEST = bytes.fromhex("0000000804d2162f")


def report(line: str) -> None:
    print(line, file=sys.__stdout__, flush=True)


class Hosts(HostCase):
    def set_up_cluster(self) -> None:
        create, start = manual("operating/cluster.md", "One command line for all nodes")
        *self.nodes, self.client = self.hosts(*NODES, ENDPOINT)
        self.client.shell(create)
        self.secrets = MEMORY / ENDPOINT / "quorate-certs"
        for node in self.nodes:
            shutil.copytree(self.secrets, MEMORY / node.name / "quorate-certs")
            self.launch(node, f"{start} --cert-lifetime {CERTIFICATE_LIFETIME}")
        for node in self.nodes:
            node.wait_for_probe()
        wait_for("three voters", lambda: all(node.voters() == [1, 2, 3] for node in self.nodes))
        self.ids = {node.name: node.status()["node_id"] for node in self.nodes}
        for node in self.nodes:
            self.assertEqual(node.shell("quorate sql --format=csv -c 'select 7 as n'"), "n\n7\n")

        endpoint, psql = manual("operating/endpoint.md", "Endpoint")[0].splitlines()
        self.launch(self.client, endpoint)
        self.wait_for_routes()
        self.url = psql.split("'")[1].replace("sslmode=require", "sslmode=verify-full")
        password = (self.secrets / "admin-password").read_text().strip()
        self.variables = {"PGPASSWORD": password, "PGSSLROOTCERT": str(self.secrets / "ca.crt")}
        self.assertEqual(run(*self.client.enter(["sh", "-c", psql]), env=self.variables, stdin="\\echo in"), "in\n")
        report("ok      set-up by the manual")

    def wait_for_routes(self) -> None:
        def has_all() -> bool:
            lines = (self.scratch / f"{ENDPOINT}.log").read_text().splitlines()
            routes = [line for line in lines if '"routes"' in line]
            return bool(routes) and all(f"{name}:5432" in routes[-1] for name in NODES)

        wait_for("the endpoint to use all nodes", has_all)

    def expiry(self, node: Host) -> float:
        """Of the certificate that the node serves."""
        context = ssl.create_default_context(cafile=self.secrets / "ca.crt")
        with socket.create_connection((node.address, 5432)) as connection:
            connection.sendall(SSL_REQUEST)
            self.assertEqual(connection.recv(1), b"S")
            with context.wrap_socket(connection, server_hostname=node.name) as secure:
                return ssl.cert_time_to_seconds(secure.getpeercert()["notAfter"])

    def leaders(self, node: Host) -> list[int | None]:
        return [journal["leader"] for journal in node.status().get("journals", [{"leader": None}])]

    def leader_and_other(self) -> tuple[Host, Host]:
        leaders = wait_for("leaders", lambda: None if None in (found := self.leaders(self.nodes[0])) else found)
        busiest = Counter(leaders).most_common(1)[0][0]
        leader, other, _ = sorted(self.nodes, key=lambda node: self.ids[node.name] != busiest)
        return leader, other

    def wait_until_replaced(self, node: Host, other: Host) -> None:
        wait_for("other leaders", lambda: not {None, self.ids[node.name]} & set(self.leaders(other)))
        self.load.wait_for_commits()

    @contextmanager
    def step(self, name: str, may_fail: bool = False, may_reconnect: bool = True) -> Iterator[None]:
        """Reports what the clients saw. A failed step does not prevent the next one."""
        load, start = self.load, time.time()
        failures, reconnections = len(load.failures), len(load.reconnections)
        outcome = "FAILED"
        with self.subTest(name):
            try:
                yield
                for node in self.nodes:
                    node.wait_for_probe()
                self.wait_for_routes()
                load.wait_for_commits()
                self.assertEqual([] if may_fail else load.failures[failures:], [])
                self.assertEqual([] if may_reconnect else load.reconnections[reconnections:], [])
                outcome = "ok"
            finally:
                # A client's commits are known only when its run ends, so the last moments are left out.
                end = max(load.commits) if outcome == "ok" else time.time()
                report(
                    f"{outcome:<8}{name}: writes paused for {load.longest_pause(start, end):.1f} s; "
                    f"{len(load.failures) - failures} transactions failed; "
                    f"{len(load.reconnections) - reconnections} reconnections between transactions"
                )
                errors = re.findall(r"(?:ERROR|FATAL): +(.*)", "".join(set(load.failures[failures:])))
                for error in sorted(set(errors)):
                    report(f"        {error}")

    def pass_expiry(self) -> None:
        expiry = max(self.expiry(node) for node in self.nodes)
        wait_for("the certificates to expire", lambda: time.time() > expiry + 1)
        self.assertGreater(min(self.expiry(node) for node in self.nodes), expiry)

    def drain(self, node: Host, other: Host) -> None:
        other.shell(f"quorate node drain {self.ids[node.name]}")
        try:
            self.wait_until_replaced(node, other)
        finally:
            other.shell(f"quorate node undrain {self.ids[node.name]}")

    def fill_disk(self) -> None:
        leader, other = self.leader_and_other()
        filler = MEMORY / leader.name / "filler"
        try:
            # It takes what there is before it fails.
            subprocess.run(["fallocate", "--length=2G", filler], env=ENVIRONMENT, capture_output=True)
            disk = os.statvfs(filler)
            self.assertLess(disk.f_bavail * disk.f_frsize, 1 << 20)
            expiry = self.expiry(leader)
            self.wait_until_replaced(leader, other)
            wait_for("a renewal on the full disk", lambda: self.expiry(leader) > expiry)
        finally:
            filler.unlink()
        self.restart_if_ended(leader)

    def freeze_disk(self) -> None:
        leader, other = self.leader_and_other()
        control_disk(leader.name, FREEZE)
        try:
            self.wait_until_replaced(leader, other)
        finally:
            control_disk(leader.name, THAW)

    def restart_if_ended(self, node: Host) -> None:
        """As systemd does after exit code 7."""
        if node.process and node.process.poll() == 7:
            report(f"        {node.name} exited on its full disk, and is restarted")
            self.start(node)

    def check_nothing_lost(self) -> None:
        sums = (
            "select (select count(*) from pgbench_history), (select sum(delta) from pgbench_history), "
            "(select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), "
            "(select sum(bbalance) from pgbench_branches)"
        )
        acknowledged = len(self.load.commits)
        for node in self.nodes:
            url = self.url.replace(f"{ENDPOINT}:6432", f"{node.name}:5432")
            row = run(*self.client.enter([PSQL, "-XAt", url, "-c", sums]), env=self.variables)
            stored, *balances = map(int, row.split("|"))
            self.assertIn(stored - acknowledged, range(len(self.load.in_doubt) + 1), node.name)
            self.assertEqual(len(set(balances)), 1, node.name)
        report(f"ok      every node has all {acknowledged} acknowledged transactions, and the balances agree")

    def test_the_documented_cluster_outlasts_drains_sick_disks_and_expiry(self) -> None:
        self.set_up_cluster()
        self.load = Load(self.client, self.url, self.variables, self.scratch)
        self.load.wait_for_commits()
        with self.step("certificates pass their expiry", may_reconnect=False):
            self.pass_expiry()
        for node, other in zip(self.nodes, self.nodes[1:] + self.nodes[:1], strict=True):
            with self.step(f"drain of {node.name}"):
                self.drain(node, other)
        with self.step("the leader's disk is full", may_fail=True):
            self.fill_disk()
        with self.step("the leader's disk stalls", may_fail=True):
            self.freeze_disk()
        self.load.stop()
        self.check_nothing_lost()


if __name__ == "__main__":
    main()
