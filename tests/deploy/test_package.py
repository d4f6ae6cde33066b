"""`cargo xtask dist`: the unpacked tarball and Debian package run a node as their systemd unit does."""

import configparser
import os
import shlex
import shutil
import subprocess
from pathlib import Path

from harness import PSQL, QUORATE, ROOT, Case, get, main, run

INSTALLED = [
    "bin/quorate",
    "lib/systemd/system/quorate.service",
    "share/bash-completion/completions/quorate",
    "share/zsh/vendor-completions/_quorate",
    "share/fish/vendor_completions.d/quorate.fish",
    "share/man/man1/quorate.1.gz",
    "share/man/man1/quorate-start.1.gz",
    "share/doc/quorate/LICENSE",
    "share/doc/quorate/ARCHITECTURE.md",
    "share/doc/quorate/docs/operating/troubleshooting.md",
    "share/doc/quorate/deploy/prometheus/alerts.yml",
]


class Packages(Case):
    def test_both_packages_run_a_node(self) -> None:
        out, deb, tar = (self.scratch / name for name in ["out", "deb", "tar"])
        dist = [os.environ["XTASK_BIN"], "dist", "--binary", QUORATE, "--out", out, "--compression", "1"]
        subprocess.run(dist, cwd=ROOT, check=True)
        subprocess.run(["sha256sum", "--check", "--quiet", *out.glob("*.sha256")], cwd=out, check=True)
        package = next(out.glob("*.deb"))
        self.assertRegex(run("dpkg-deb", "--field", package, "Depends"), r"^libc6 \(>= 2\.\d+\)")
        run("dpkg-deb", "--raw-extract", package, deb)
        for script in ["postinst", "prerm", "postrm"]:
            run("sh", "-n", deb / "DEBIAN" / script)
        tar.mkdir()
        run("tar", "--extract", "--strip-components=1", "--file", next(out.glob("*.tar.gz")), "--directory", tar)
        self.check(deb / "usr", "/usr/", deb / "etc/quorate/quorate.toml")
        self.check(tar, "/usr/local/", tar / "share/doc/quorate/deploy/package/quorate.toml")

    def check(self, prefix: Path, installed_prefix: str, config: Path) -> None:
        self.assertEqual([name for name in INSTALLED if not (prefix / name).is_file()], [])
        run("bash", "-n", prefix / "share/bash-completion/completions/quorate")
        unit = configparser.ConfigParser(interpolation=None)
        unit.read(prefix / "lib/systemd/system/quorate.service")
        start = unit["Service"]["ExecStart"].replace(installed_prefix, f"{prefix}/")
        command = shlex.split(start.replace("/etc/quorate/quorate.toml", str(config)))
        quorate, data = command[0], Path("/var/lib") / unit["Service"]["StateDirectory"]

        # The examples in the file are valid too.
        examples = self.scratch / "examples.toml"
        examples.write_text(config.read_text().replace("\n# ", "\n## ").replace("\n#", "\n"))
        self.assertIn('archive-retention = "35d"', run(quorate, "start", "--config", examples, "--print-config"))

        node = self.spawn("node", *command)
        run(quorate, "status", "--config", config, "--wait", "120s")
        url, password = run(quorate, "url", "--config", config).strip(), (data / "admin-password").read_text().strip()
        self.assertEqual(run(PSQL, "-XAt", url, "-c", "select 6 * 7", env={"PGPASSWORD": password}), "42\n")
        self.assertIn("<html", get("127.0.0.1", 8432, "/") or "", "the console")
        node.terminate()
        self.assertEqual(node.wait(120), 0)
        shutil.rmtree(data)


if __name__ == "__main__":
    main()
