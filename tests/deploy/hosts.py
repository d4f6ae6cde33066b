"""Hosts that are set up like Debian machines, each in its own network, mount and host name namespaces."""

import fcntl
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import harness
from containers import Container, ContainerCase
from harness import ENVIRONMENT, QUORATE, ROOT, run

# A file system in memory that ends with the test's mount namespace.
MEMORY = Path("/dev/shm")
NODES = ["db1", "db2", "db3"]
# Linux's FIFREEZE and FITHAW.
FREEZE, THAW = 0xC0045877, 0xC0045878


def manual(page: str, heading: str) -> list[str]:
    """The shell blocks under a heading of a page in docs/."""
    section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    return [block.strip() for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


def control_disk(name: str, request: int) -> None:
    folder = os.open(MEMORY / name, os.O_RDONLY)
    try:
        fcntl.ioctl(folder, request, 0)
    finally:
        os.close(folder)


@dataclass
class Host(Container):
    def enter(self, command: list[str]) -> list[str]:
        script = (
            f"mount --bind /run/{self.name}.hosts /etc/hosts; hostname {self.name}; "
            f'cd {MEMORY / self.name}; PATH=/run/image:$PATH; exec "$@"'
        )
        namespaces = ["nsenter", f"--net=/run/netns/{self.name}", "unshare", "--mount", "--uts"]
        return [*namespaces, "sh", "-ec", script, "sh", *command]

    def shell(self, script: str) -> str:
        return self.execute("sh", "-ec", script)


class HostCase(ContainerCase):
    def hosts(self, *names: str) -> list[Host]:
        """Each host knows the others' addresses, and has Debian's line for its own name. There is no DNS."""
        Path("/run/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        run("mount", "--bind", "/run/nsswitch.conf", "/etc/nsswitch.conf")
        hosts = [Host(name, self.address_of(name), [], {}, []) for name in names]
        for host in hosts:
            lines = [f"{'127.0.1.1' if other is host else other.address} {other.name}\n" for other in hosts]
            Path(f"/run/{host.name}.hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
            (MEMORY / host.name).mkdir(exist_ok=True)
        return hosts

    def launch(self, host: Host, command: str) -> None:
        host.command = ["sh", "-ec", f"exec {command}"]
        self.start(host)


def thaw_when_closed(pipe: int) -> None:
    """A process that waits for a frozen disk cannot be killed, and would keep all namespaces alive."""
    os.setsid()
    for number in [signal.SIGHUP, signal.SIGINT, signal.SIGTERM]:
        signal.signal(number, signal.SIG_IGN)
    os.read(pipe, 1)
    for name in NODES:
        with suppress(OSError):
            control_disk(name, THAW)
    os._exit(0)


def main() -> None:
    """Gives each node a disk, and runs the tests in namespaces that the kernel removes however this process ends."""
    if os.getpid() == 1:
        return harness.main()
    if os.geteuid() != 0:
        sys.exit("loop devices need root")
    if Path(QUORATE).is_relative_to(MEMORY):
        sys.exit(f"the program must not be in {MEMORY}")
    script = [sys.executable, "-B", *sys.argv]
    if "HAS_OWN_MOUNTS" not in os.environ:
        os.execvpe("unshare", ["unshare", "--mount", *script], os.environ | {"HAS_OWN_MOUNTS": "1"})
    run("mount", "-t", "tmpfs", "tmpfs", MEMORY)
    for name in NODES:
        image = MEMORY / f"{name}.img"
        (MEMORY / name).mkdir()
        run("mkfs.ext4", "-q", "-m", "0", image, "2G")
        run("mount", "-o", "loop", image, MEMORY / name)
    reading, writing = os.pipe()
    if os.fork() == 0:
        os.close(writing)
        thaw_when_closed(reading)
    namespaces = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    variables = os.environ | {"TMPDIR": str(MEMORY), "PATH": ENVIRONMENT["PATH"]}
    command = ["setpriv", "--pdeathsig", "KILL", *namespaces, *script]
    tests = subprocess.Popen(command, env=variables, pass_fds=[writing])
    os.close(writing)
    sys.exit(tests.wait())
