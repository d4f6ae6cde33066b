"""The Helm chart: lint, schemas, and a cluster made of its rendered pods."""

import base64
import re
import shutil
import subprocess
from typing import Any

import kubernetes_validate
import yaml

from containers import Container, ContainerCase, Mount
from harness import QUORATE, ROOT, Case, main, run, wait_for

CHART = ROOT / "deploy/helm/quorate"
# The oldest that the chart supports, and a recent one.
KUBERNETES_VERSIONS = ["1.30", "1.37"]
NAMESPACE = "shop"
EVERYTHING = [
    "readers.enabled=true",
    "config.cache=16MiB",
    "config.max-connections=1000000",
    "config.adjudicators=2",
    "image.pullSecrets={registry}",
    "storage.className=fast",
    "nodeSelector.disk=ssd",
    "tolerations[0].operator=Exists",
    "extraEnv[0].name=QUORATE_TAGS,extraEnv[0].value=web",
    "podAnnotations.team=data",
    "patches.claim=patches",
    "serviceAccount.create=true,serviceAccount.annotations.role=backup",
    "extraVolumes[0].name=exports,extraVolumes[0].emptyDir.medium=Memory",
    "extraVolumeMounts[0].name=exports,extraVolumeMounts[0].mountPath=/run/exports",
    "security.extraHosts={db.example.com}",
]
RESTORE = ["restore.archive=/run/exports/archive"]
STANDBY = ["standbyOf={db-quorate-0.eu.example.com}", "security.existingSecret=db-quorate"]

Manifest = dict[str, Any]


def helm(*arguments: str, values: list[str]) -> str:
    settings = [f"--set={value}" for value in ["image.repository=registry.example.com/quorate", *values]]
    # A file that does not exist keeps Helm from finding a real cluster.
    return run("helm", *arguments, CHART, "--namespace", NAMESPACE, *settings, env={"KUBECONFIG": "/run/none"})


def render(values: list[str], release: str = "db") -> dict[tuple[str, str], Manifest]:
    manifests = yaml.safe_load_all(helm("template", release, values=values))
    return {(one["kind"], one["metadata"]["name"]): one for one in manifests if one}


class Manifests(Case):
    def test_lint_and_kubernetes_schemas(self) -> None:
        fixed_readers = ["readers.enabled=true", "readers.autoscaling.enabled=false", "security.existingSecret=own"]
        recovery = [*EVERYTHING, *RESTORE, *STANDBY, "restore.keyFile=/key", "external.domain=example.com"]
        for values in [[], EVERYTHING, fixed_readers, recovery]:
            helm("lint", "--strict", values=values)
            for manifest in render(values).values():
                for version in KUBERNETES_VERSIONS:
                    kubernetes_validate.validate(manifest, version, strict=True)

    def test_invalid_values_are_refused(self) -> None:
        for values, message in [
            ("readers.autoscaling.maxReplicas=16", "maxReplicas"),
            ("readers.enabled=true,readers.autoscaling.minReplicas=9,readers.autoscaling.maxReplicas=2", "greater"),
            ("readers.enabled=true,readers.resources.requests=null", "requests.cpu"),
            ("serviceAccount.annotations.role=backup", "serviceAccount.create"),
            ("standbyOf={primary}", "existingSecret"),
            ("replica=5", "replica"),
            ("config.insecure=true", "insecure"),
            ("image.repository=", "set image.repository"),
        ]:
            with self.assertRaisesRegex(AssertionError, f"(?s)exited with 1.*{message}"):
                render([values])
        with self.assertRaisesRegex(AssertionError, "only to a new release"):
            helm("template", "db", "--is-upgrade", values=RESTORE)

    def test_selectors_match_the_intended_pods(self) -> None:
        manifests = render(EVERYTHING)
        pods = {name: one["spec"]["template"] for (kind, name), one in manifests.items() if kind == "StatefulSet"}

        def selected(kind: str, name: str) -> set[str]:
            selector = manifests[kind, name]["spec"]["selector"]
            wanted = selector.get("matchLabels", selector).items()
            return {name for name, pod in pods.items() if wanted <= pod["metadata"]["labels"].items()}

        self.assertEqual(selected("Service", "db-quorate"), {"db-quorate"})
        self.assertEqual(selected("Service", "db-quorate-read"), {"db-quorate-reader"})
        self.assertEqual(selected("Service", "db-quorate-nodes"), set(pods))
        self.assertEqual(selected("PodDisruptionBudget", "db-quorate"), {"db-quorate"})
        target = manifests["HorizontalPodAutoscaler", "db-quorate-reader"]["spec"]["scaleTargetRef"]
        self.assertEqual(selected(target["kind"], target["name"]), {"db-quorate-reader"})

    def test_pods_use_the_service_account_and_the_extra_volumes(self) -> None:
        def pods(values: list[str]) -> list[Manifest]:
            manifests = render(values).items()
            return [one["spec"]["template"]["spec"] for (kind, _), one in manifests if kind == "StatefulSet"]

        account = render(EVERYTHING)["ServiceAccount", "db-quorate"]
        self.assertEqual(account["metadata"]["annotations"], {"role": "backup"})
        for pod in pods(EVERYTHING):
            self.assertEqual(pod["serviceAccountName"], "db-quorate")
            self.assertIn("exports", [volume["name"] for volume in pod["volumes"]])
            self.assertIn("/run/exports", [mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"]])
            container = pod["containers"][0]
            binary = next(one["value"] for one in container["env"] if one["name"] == "QUORATE_QP_BINARY")
            patches = next(one["mountPath"] for one in container["volumeMounts"] if one["name"] == "patches")
            self.assertEqual(binary, f"{patches}/quorate-{container['image'].split(':')[1]}")
        self.assertEqual(pods(["serviceAccount.name=own"])[0]["serviceAccountName"], "own")
        newer = ["serviceAccount", "extraVolumes", "quorumWaitSeconds", "updateStrategy", "patches"]
        newer += ["restore", "standbyOf", "external"]
        (upgraded,) = pods([f"{name}=null" for name in newer])
        self.assertNotIn("serviceAccountName", upgraded)
        self.assertEqual(upgraded["terminationGracePeriodSeconds"], 3720)

    def test_the_chart_and_the_compose_file_have_the_version_of_the_binary(self) -> None:
        version = run(QUORATE, "--version").split()[1]
        self.assertEqual(yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"], version)
        self.assertEqual(set(re.findall(r"image: quorate:(.*)", (ROOT / "deploy/compose.yaml").read_text())), {version})


class RenderedCluster(ContainerCase):
    def setUp(self) -> None:
        super().setUp()
        self.manifests = render(EVERYTHING)
        self.specs: dict[str, Manifest] = {}

    def mount(self, pod: str, spec: Manifest, mount: Manifest) -> Mount:
        volume = next((one for one in spec["volumes"] if one["name"] == mount["name"]), {})
        files = {}
        if "configMap" in volume:
            files = self.manifests["ConfigMap", volume["configMap"]["name"]]["data"]
        if "secret" in volume:
            encoded = self.manifests["Secret", volume["secret"]["secretName"]]["data"]
            files = {name: base64.b64decode(value).decode() for name, value in encoded.items()}
        source = self.scratch / ("shared" if mount["name"] == "exports" else pod) / mount["name"]
        source.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (source / name).write_text(text)
        return Mount(source, mount["mountPath"], mount.get("readOnly", False))

    def pod(self, stateful_set: str, ordinal: int, zone: str) -> Container:
        """What the kubelet makes of the pod template. An empty zone is a cluster without topology labels on pods."""
        name, owner = f"{stateful_set}-{ordinal}", self.manifests["StatefulSet", stateful_set]["spec"]
        spec = owner["template"]["spec"]
        container = self.specs[name] = spec["containers"][0]
        fields = {
            "metadata.name": name,
            "metadata.labels['topology.kubernetes.io/region']": zone and "eu",
            "metadata.labels['topology.kubernetes.io/zone']": zone,
        }
        variables: dict[str, str] = {}
        for variable in container["env"]:
            value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            variables[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
        address = self.address_of(name)
        self.add_host(f"{name}.{owner['serviceName']}.{NAMESPACE}.svc.cluster.local", address)
        self.add_host(variables["QUORATE_ADVERTISE_HOST"], address)
        mounts = [self.mount(name, spec, mount) for mount in container["volumeMounts"]]
        return self.start(Container(name, address, container["command"] + container["args"], variables, mounts))

    def port(self, pod: Container, name: str) -> int:
        return next(port["containerPort"] for port in self.specs[pod.name]["ports"] if port["name"] == name)

    def wait_for_probes(self, pod: Container) -> None:
        for kind in ["startupProbe", "livenessProbe", "readinessProbe"]:
            probe = self.specs[pod.name][kind]["httpGet"]
            pod.wait_for_probe(self.port(pod, probe["port"]), probe["path"])

    def through_service(self, service: str, pod: Container, sql: str) -> str:
        host = f"{service}.{NAMESPACE}.svc"
        self.add_host(host, pod.address)
        port = self.port(pod, self.manifests["Service", service]["spec"]["ports"][0]["targetPort"])
        return self.psql(host, port, self.scratch / pod.name / "secrets", sql)

    def pre_stop(self, pod: Container) -> subprocess.Popen[bytes]:
        return self.spawn("hook", *pod.enter(self.specs[pod.name]["lifecycle"]["preStop"]["exec"]["command"]))

    def lose_volume(self, pod: Container) -> None:
        pod.kill()
        shutil.rmtree(self.scratch / pod.name / "data")
        self.wait_for_probes(self.start(pod))

    def test_pods_form_a_cluster_that_readers_join_and_leave(self) -> None:
        replicas = self.manifests["StatefulSet", "db-quorate"]["spec"]["replicas"]
        first, second, third = nodes = [self.pod("db-quorate", n, "abc"[n]) for n in range(replicas)]
        for node in nodes:
            self.wait_for_probes(node)
        wait_for("three voters", lambda: second.voters() == [1, 2, 3])
        localities = {node["locality"] for node in second.status()["nodes"]}
        self.assertEqual(localities, {f"region=eu,zone={zone}" for zone in "abc"})
        self.through_service("db-quorate", second, "create table t as select 7 as n")
        self.assertEqual(third.execute("quorate", "sql", "--format=csv", "-c", "table t"), "n\n7\n")

        reader = self.pod("db-quorate-reader", 0, "")
        self.wait_for_probes(reader)
        self.assertEqual(self.through_service("db-quorate-read", reader, "table t"), "7")
        with self.assertRaisesRegex(AssertionError, "read-only"):
            self.through_service("db-quorate-read", reader, "delete from t")
        self.lose_volume(reader)
        wait_for("the killed reader's removal", lambda: second.members() == [1, 2, 3, 5])
        self.assertEqual(second.voters(), [1, 2, 3])
        self.assertEqual(reader.stop(), 0)
        wait_for("the reader to leave", lambda: second.members() == [1, 2, 3])

        # Pod 0 still has --init.
        self.lose_volume(first)
        self.assertEqual(first.status()["cluster_id"], second.status()["cluster_id"])
        first.execute("quorate", "node", "decommission", "1")
        wait_for("the replacement to vote", lambda: second.voters() == [2, 3, 6])

        # An update deletes the last pod while another is down. Its preStop hook ends when that one is back.
        self.assertEqual(second.stop(), 0)
        wait_for("the loss to show", lambda: {2, 3} & set(third.unreachable()))
        with self.assertRaisesRegex(AssertionError, "(?s)exited with 4.*would lose its quorum"):
            third.execute("quorate", "node", "safe-to-stop")
        hook = self.pre_stop(third)
        self.wait_for_probes(self.start(second))
        self.assertEqual(hook.wait(120), 0)
        wait_for("the return to show", lambda: not {2, 3, 6} & set(third.unreachable()))
        third.execute("quorate", "node", "safe-to-stop")
        self.assertEqual(self.through_service("db-quorate", second, "update t set n = 8 returning n"), "8")

        # All pods are deleted, and one has gone. The others do not wait for it.
        self.assertEqual(first.stop(), 0)
        hooks = [self.pre_stop(second), self.pre_stop(third)]
        self.assertEqual([hook.wait(120) for hook in hooks], [0, 0])
        for node in [second, third]:
            node.kill()
        self.restore_and_follow()

    def install(self, release: str, values: list[str]) -> list[Container]:
        """Starts the two full nodes of another release."""
        self.manifests |= render([*EVERYTHING, "replicas=2", *values], release)
        nodes = [self.pod(f"{release}-quorate", n, "ab"[n]) for n in range(2)]
        for node in nodes:
            self.wait_for_probes(node)
        return nodes

    def restore_and_follow(self) -> None:
        source, _ = self.install("old", ["config.archive=/run/exports/archive"])
        self.through_service("old-quorate", source, "create table t as select 9 as n")
        source.execute("quorate", "backup", "create", "kept")
        # The root file system, and so the temporary directory, is read-only.
        source.execute("env", "TMPDIR=/usr", "quorate", "backup", "verify")

        restoring = render([*EVERYTHING, *RESTORE, "restore.to=kept"], "new")
        self.assertEqual(restoring["StatefulSet", "new-quorate"]["spec"]["replicas"], 0)
        self.assertIn(("PersistentVolumeClaim", "data-new-quorate-0"), restoring)
        spec = restoring["Job", "new-quorate-restore"]["spec"]["template"]["spec"]
        (job,) = spec["containers"]
        mounts = [self.mount("new-quorate-0", spec, mount) for mount in job["volumeMounts"]]
        variables = {one["name"]: one["value"] for one in job["env"]}
        Container("job", self.address_of("job"), [], variables, mounts).execute(*job["command"], *job["args"])
        _, restored = self.install("new", ["external.domain=eu.example.com"])
        self.assertEqual(self.through_service("new-quorate", restored, "table t"), "9")

        follows = ["standbyOf={new-quorate-0.eu.example.com}", "security.existingSecret=new-quorate"]
        _, standby = self.install("far", [*follows, "external.domain=us.example.com"])
        self.assertEqual(self.through_service("far-quorate", standby, "select n, pg_is_in_recovery() from t"), "9|t")
        self.assertEqual(standby.status()["nodes"][0]["node_addr"], "far-quorate-0.us.example.com:7432")


if __name__ == "__main__":
    main()
