"""The alert rules, the dashboard and the stock PostgreSQL exporter, against live nodes."""

import json
import re
from urllib.parse import urlencode

import yaml

from harness import PSQL, QUORATE, ROOT, Case, get, main, run, wait_for

RULES_FILE = ROOT / "deploy/prometheus/alerts.yml"
RULES = [rule for group in yaml.safe_load(RULES_FILE.read_text())["groups"] for rule in group["rules"]]
DASHBOARD = json.loads((ROOT / "deploy/grafana/quorate.json").read_text())
PANEL_QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
SELECTOR = re.compile(r"\b(?:quorate|process)_\w+(?:\{[^}]*\})?")
HOST = "127.0.0.1"


class Rules(Case):
    def test_promtool_accepts_the_rules_and_tests_each(self) -> None:
        tests = RULES_FILE.with_name("alerts_test.yml")
        run("promtool", "check", "rules", RULES_FILE)
        run("promtool", "test", "rules", tests, tests.with_name("alerts_days_test.yml"))
        self.assertEqual(set(re.findall(r"alertname: (\w+)", tests.read_text())), {rule["alert"] for rule in RULES})

    def test_each_alert_is_in_the_manual_and_links_to_it(self) -> None:
        for rule in RULES:
            self.assertIn(f"`{rule['alert']}`", (ROOT / "docs/operating/monitoring.md").read_text())
            page, _, anchor = rule["annotations"]["runbook_url"].partition("#")
            headings = re.findall(r"^#+ (.*)", (ROOT / page).read_text(), re.MULTILINE)
            self.assertIn(anchor, ["", *(heading.lower().replace(" ", "-") for heading in headings)])


class LiveNodes(Case):
    def start_node(self, name: str, number: int, *options: str) -> None:
        ports = {"sql": 5432, "http": 8432, "node": 7432}
        addresses = [f"--{kind}-addr={HOST}:{port + number}" for kind, port in ports.items()]
        directory = f"--data-dir={self.scratch / name}"
        self.spawn(name, QUORATE, "start", directory, *addresses, *options)
        run(QUORATE, "status", directory, "--wait", "120s")

    def sql(self, statement: str) -> None:
        run(QUORATE, "sql", "--data-dir", self.scratch / "primary", "-c", statement)

    def test_every_metric_and_panel_has_data(self) -> None:
        run(QUORATE, "cert", "create-ca", "--certs-dir", self.scratch / "ca")
        shared = [f"--ca-dir={self.scratch / 'ca'}", "--adjudicators=1"]
        self.start_node("primary", 0, *shared, f"--archive={self.scratch / 'archive'}", "--audit-log=stderr")
        self.sql("create table t as select 1 as n")
        self.sql("create subscription s connection 'user=u' publication p with (connect = false)")
        self.start_node("standby", 1, *shared, f"--standby-of={HOST}:7432")
        job = {"job_name": "quorate", "static_configs": [{"targets": [f"{HOST}:8432", f"{HOST}:8433"]}]}
        config = self.scratch / "prometheus.yml"
        config.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
        options = [f"--config.file={config}", f"--storage.tsdb.path={self.scratch / 'tsdb'}"]
        self.spawn("prometheus", "prometheus", f"--web.listen-address={HOST}:9090", *options)

        def has_data(query: str) -> bool:
            query = query.replace("$__rate_interval", "1m").replace("$job", "quorate").replace("$instance", ".*")
            answer = get(HOST, 9090, "/api/v1/query?" + urlencode({"query": query}))
            return bool(answer and json.loads(answer)["data"]["result"])

        queries = [rule["expr"] for rule in RULES] + PANEL_QUERIES
        selectors = sorted({selector for query in queries for selector in SELECTOR.findall(query)})
        self.assertGreater(len(selectors), 30)
        for query in selectors + PANEL_QUERIES:
            wait_for(f"data for {query}", lambda query=query: has_data(query))

    def test_the_postgres_exporter_scrapes_without_errors(self) -> None:
        self.start_node("primary", 0, "--insecure")
        self.sql("create role exporter login in role pg_monitor")
        self.sql("create table t (n int); insert into t values (1), (2), (3)")
        url = f"postgresql://exporter@{HOST}:5432/postgres?sslmode=disable"
        run(PSQL, "-X", url, "-c", "select 1")
        command = ["prometheus-postgres-exporter", f"--web.listen-address={HOST}:9187"]
        self.spawn("exporter", *command, env={"DATA_SOURCE_NAME": url})
        metrics = wait_for("a scrape", lambda: get(HOST, 9187, "/metrics"))
        self.assertNotRegex((self.scratch / "exporter.log").read_text(), "level=error|err=")
        self.assertNotRegex(metrics, r"collector_success\S* 0")
        for sample in [
            "pg_up 1",
            "pg_exporter_last_scrape_error 0",
            r'pg_stat_database_tup_inserted\{.*datname="postgres".*\} 3',
            r'pg_stat_database_xact_commit\{.*datname="postgres".*\} [1-9]\d*',
            r'pg_database_size_bytes\{datname="postgres".*\} [1-9].*',
            r'pg_stat_activity_count\{datname="postgres".*state="active".*\} [1-9]',
            r"pg_settings_max_connections\S* [1-9]\d*",
        ]:
            self.assertRegex(metrics, f"(?m)^{sample}$")


if __name__ == "__main__":
    main()
