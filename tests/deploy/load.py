"""pgbench's TPC-B-like script in locking mode, without retries, by clients that reconnect as a pool would."""

import itertools
import re
import subprocess
import threading
import time
from pathlib import Path

from harness import ENVIRONMENT, run, wait_for
from hosts import Host

CLIENTS = 4
# Clients reconnect after so many, which spreads them over the nodes again.
TRANSACTIONS_PER_RUN = 20


class Load:
    def __init__(self, host: Host, url: str, variables: dict[str, str], scratch: Path) -> None:
        self.host, self.url, self.variables, self.scratch = host, url, variables, scratch
        # When each acknowledged transaction ended.
        self.commits: list[float] = []
        # What pgbench printed when a session ended outside a transaction, and when a transaction failed.
        self.reconnections: list[str] = []
        self.failures: list[str] = []
        # Sessions that ended during COMMIT.
        self.in_doubt: list[str] = []
        self.script = scratch / "tpcb.sql"
        shown = subprocess.run(["pgbench", "--show-script=tpcb-like"], env=ENVIRONMENT, capture_output=True, text=True)
        self.script.write_text(shown.stderr)
        commands = [line for line in shown.stderr.splitlines() if line and not line.startswith("--")]
        self.begin, self.end = commands.index("BEGIN;"), commands.index("END;")
        self.is_stopping = False
        self.clients = [threading.Thread(target=self.client, args=[number], daemon=True) for number in range(CLIENTS)]
        run(*host.enter(["pgbench", "--initialize", "--quiet", url]), env=variables)
        for client in self.clients:
            client.start()

    def client(self, number: int) -> None:
        options = ["-n", "-f", str(self.script), "-t", str(TRANSACTIONS_PER_RUN), "--verbose-errors", "--log"]
        # One client connects for each transaction. It is never idle, so a drain must not end it.
        connects_anew = number == 0
        options += ["--connect"] if connects_anew else []
        command = self.host.enter(["pgbench", *options, f"--log-prefix={self.scratch}/client{number}", self.url])
        variables = ENVIRONMENT | self.variables | {"PGOPTIONS": "-c quorate.concurrency=locking"}
        while not self.is_stopping:
            done = subprocess.run(command, env=variables, capture_output=True, text=True)
            for log in self.scratch.glob(f"client{number}.*"):
                for _, _, latency, _, seconds, micros in map(str.split, log.read_text().splitlines()):
                    if latency.isdigit():
                        self.commits.append(int(seconds) + int(micros) / 1e6)
                    else:
                        self.failures.append(done.stderr)
                log.unlink()
            if done.returncode != 0:
                self.classify(done.stderr, may_reconnect=not connects_anew)
                time.sleep(0.05)

    def classify(self, printed: str, may_reconnect: bool) -> None:
        aborted = re.search(r"aborted in command (\d+)", printed)
        is_outside = int(aborted[1]) == self.begin if aborted else "connection to server" in printed
        (self.reconnections if is_outside and may_reconnect else self.failures).append(printed)
        if aborted and int(aborted[1]) == self.end:
            self.in_doubt.append(printed)

    def wait_for_commits(self, count: int = 100) -> None:
        since = time.time()
        wait_for(f"{count} commits", lambda: sum(ended > since for ended in self.commits) >= count)

    def longest_pause(self, start: float, end: float) -> float:
        """The longest time between two commits, or a bound and a commit."""
        times = [start, *sorted(ended for ended in self.commits if start < ended < end), end]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def stop(self) -> None:
        self.is_stopping = True
        wait_for("the clients to end", lambda: not any(client.is_alive() for client in self.clients))
