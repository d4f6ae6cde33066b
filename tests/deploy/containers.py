"""Runs the commands of containers as local processes, without a container engine.

Each container gets an IP address and host names, its volumes at their mount paths, a read-only root file system and the
variables of deploy/Dockerfile. The image itself, user ids and resource limits are not reproduced.
"""

import json
import re
import shlex
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness import ENVIRONMENT, PSQL, QUORATE, ROOT, Case, get, run, wait_for

DOCKERFILE = (ROOT / "deploy/Dockerfile").read_text()
IMAGE_VARIABLES = dict(re.findall(r"^ENV (\w+)=(.*)$", DOCKERFILE, re.MULTILINE))


def instruction(name: str) -> list[str]:
    """The command of the Dockerfile's ENTRYPOINT, CMD or HEALTHCHECK."""
    return json.loads(re.findall(rf"^{name} [^\[]*(\[.*\])$", DOCKERFILE, re.MULTILINE)[0])


@dataclass
class Mount:
    source: Path
    target: str
    read_only: bool


@dataclass
class Container:
    name: str
    address: str
    command: list[str]
    variables: dict[str, str]
    mounts: list[Mount]
    process: subprocess.Popen[bytes] | None = field(default=None)

    def enter(self, command: list[str]) -> list[str]:
        steps = []
        for mount in self.mounts:
            mount.source.mkdir(parents=True, exist_ok=True)
            Path(mount.target).mkdir(parents=True, exist_ok=True)
            options = "bind,ro" if mount.read_only else "bind"
            steps.append(shlex.join(["mount", "-o", options, str(mount.source), mount.target]))
        script = "; ".join([*steps, "mount -o remount,bind,ro /", 'exec "$@"'])
        variables = IMAGE_VARIABLES | {"PATH": f"/run/image:{ENVIRONMENT['PATH']}"} | self.variables
        inside = ["env", *(f"{name}={value}" for name, value in variables.items()), *command]
        return ["nsenter", f"--net=/run/netns/{self.name}", "unshare", "--mount", "sh", "-ec", script, "sh", *inside]

    def execute(self, *command: str) -> str:
        return run(*self.enter(list(command)))

    def status(self) -> dict[str, Any]:
        return json.loads(get(self.address, 8432, "/api/v1/status") or "{}")

    def members(self) -> list[int]:
        return [node["node_id"] for node in self.status().get("nodes", [])]

    def unreachable(self) -> list[int]:
        return [node["node_id"] for node in self.status().get("nodes", []) if node["state"] == "unreachable"]

    def voters(self) -> list[int]:
        """The voters, if all journals agree on them."""
        sets = {tuple(journal["voters"]) for journal in self.status().get("journals", [])}
        return list(sets.pop()) if len(sets) == 1 else []

    def wait_for_probe(self, port: int = 8432, path: str = "/readyz") -> None:
        def answers() -> str | None:
            assert self.process and self.process.poll() is None, f"{self.name} has exited"
            return get(self.address, port, path)

        wait_for(f"{path} of {self.name}", answers)

    def stop(self) -> int:
        assert self.process
        self.process.terminate()
        return self.process.wait(120)

    def kill(self) -> None:
        assert self.process
        self.process.kill()
        self.process.wait()


class ContainerCase(Case):
    """A test with a private network of containers. There is one such test per process."""

    def setUp(self) -> None:
        super().setUp()
        self.addresses: dict[str, str] = {}
        Path("/run/image").mkdir()
        Path("/run/image/quorate").symlink_to(QUORATE)
        Path("/run/hosts").write_text("127.0.0.1 localhost\n")
        run("mount", "--bind", "/run/hosts", "/etc/hosts")
        self.ip("link add name bridge0 type bridge", "address add 192.0.2.1/24 dev bridge0", "link set bridge0 up")

    def ip(self, *commands: str, container: str | None = None) -> None:
        inside = ["nsenter", f"--net=/run/netns/{container}"] if container else []
        run(*inside, "ip", "-batch", "-", stdin="\n".join(commands))

    def address_of(self, container: str) -> str:
        """Connects the container to the network, if it is not connected yet."""
        if container not in self.addresses:
            number = len(self.addresses) + 2
            address = self.addresses[container] = f"192.0.2.{number}"
            self.ip(
                f"netns add {container}",
                f"link add name veth{number} type veth peer name eth0 netns {container}",
                f"link set veth{number} master bridge0 up",
            )
            self.ip(f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up", container=container)
        return self.addresses[container]

    def add_host(self, name: str, address: str) -> None:
        with Path("/run/hosts").open("a") as hosts:
            hosts.write(f"{address} {name}\n")

    def start(self, container: Container) -> Container:
        container.process = self.spawn(container.name, *container.enter(container.command))
        return container

    def psql(self, host: str, port: int, secrets: Path, sql: str) -> str:
        """Runs a statement as an application would, with the server's certificate verified."""
        url = f"postgresql://admin@{host}:{port}/postgres?sslmode=verify-full&sslrootcert={secrets}/ca.crt"
        password = (secrets / "admin-password").read_text().strip()
        variables = {"PGPASSWORD": password, "PGCHANNELBINDING": "require"}
        return run(PSQL, "-XqAt", url, "-c", sql, env=variables).strip()
