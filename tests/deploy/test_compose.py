"""The Compose file, as Compose resolves it, with the Dockerfile's variables and commands."""

import json
from typing import Any

from containers import Container, ContainerCase, Mount, instruction
from harness import ROOT, main, run, wait_for


class Compose(ContainerCase):
    def container(self, name: str, service: dict[str, Any]) -> Container:
        address = self.address_of(name)
        self.add_host(name, address)
        entrypoint = service.get("entrypoint") or instruction("ENTRYPOINT")
        command = service.get("command") or instruction("CMD")
        mounts = [
            Mount(self.scratch / volume["source"], volume["target"], volume.get("read_only", False))
            for volume in service["volumes"]
        ]
        return Container(name, address, entrypoint + command, service.get("environment", {}), mounts)

    def test_services_form_a_cluster(self) -> None:
        resolved = run("docker-compose", "--file", ROOT / "deploy/compose.yaml", "config", "--format", "json")
        services = json.loads(resolved)["services"]
        setup = self.container("setup", services.pop("setup"))
        secrets = self.scratch / "secrets"
        setup.execute(*setup.command)
        created = {file.name: file.read_text() for file in secrets.iterdir()}
        setup.execute(*setup.command)
        self.assertEqual({file.name: file.read_text() for file in secrets.iterdir()}, created, "at each `up`")

        nodes = [self.start(self.container(name, service)) for name, service in services.items()]
        for node in nodes:
            node.wait_for_probe()
            node.execute(*instruction("HEALTHCHECK"))
        wait_for("three voters", lambda: nodes[1].voters() == [1, 2, 3])
        self.psql("node1", 5432, secrets, "create table t as select 7 as n")
        self.assertEqual(nodes[0].stop(), 0)
        self.assertEqual(self.psql("node3", 5432, secrets, "update t set n = 8 returning n"), "8")


if __name__ == "__main__":
    main()
