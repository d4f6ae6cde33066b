//! `cargo xtask dist`: builds a tarball and a Debian package for this machine's architecture.
//!
//! Both contain the same directory tree. The tarball installs it under `/usr/local`, and the
//! package under `/usr`. The binary generates its own completions and manual pages; `tar` and
//! `dpkg-deb` write the archives.

mod pgo;
mod training;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, ValueEnum};
use launch::workspace::{dist_program, root, target_folder};

use crate::book;

type Outcome<T = ()> = Result<T, String>;

const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/quorate"),
    ("zsh", "share/zsh/vendor-completions/_quorate"),
    ("fish", "share/fish/vendor_completions.d/quorate.fish"),
];
/// The files and folders that are installed in `share/doc/quorate`, with those that the manual links to.
const DOCUMENTS: [&str; 6] =
    ["README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "docs", "deploy"];
const UNIT: &str = "lib/systemd/system/quorate.service";

#[derive(Args)]
pub struct Options {
    /// Package this binary instead of building one with the `dist` profile. It must run on this
    /// machine.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Fail unless the build can use profile-guided optimization, which needs the llvm-profdata of
    /// rustc's LLVM version [default: use it if that exists].
    #[arg(long, conflicts_with = "binary")]
    pgo: bool,
    /// Build once, without profile-guided optimization.
    #[arg(long, conflicts_with = "pgo")]
    no_pgo: bool,
    /// Output directory [default: target/dist].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The package formats to build; deb needs dpkg-deb.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tar,deb")]
    format: Vec<Format>,
    /// The gzip level.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..=9))]
    compression: u8,
    /// The Maintainer field of the Debian package.
    #[arg(long, default_value = "Quorate developers")]
    maintainer: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    Tar,
    Deb,
}

pub fn run(options: &Options) -> Outcome {
    let binary = match &options.binary {
        Some(binary) => std::path::absolute(binary).map_err(failed(binary))?,
        None if options.no_pgo => dist_program()?,
        None => match pgo::Tools::find() {
            Ok(tools) => pgo::program(&tools)?,
            Err(missing) if options.pgo => return Err(missing),
            Err(missing) => {
                eprintln!("xtask: building a slower binary, because {missing}");
                dist_program()?
            }
        },
    };
    let printed = output(Command::new(&binary).arg("--version"))?;
    let version = printed.trim().strip_prefix("quorate ");
    let version = version.ok_or_else(|| format!("{} is not a quorate binary", binary.display()))?;
    let out = options.out.clone().unwrap_or_else(|| target_folder().join("dist"));
    fs::create_dir_all(&out).map_err(failed(&out))?;
    // Installed files are readable by everyone, whatever the builder's umask.
    rustix::process::umask(0o022.into());
    for format in &options.format {
        let staging = tempfile::tempdir_in(&out).map_err(failed(&out))?;
        let package = Package { options, binary: &binary, version, staging: staging.path() };
        let name = match format {
            Format::Tar => package.tarball()?,
            Format::Deb => package.deb()?,
        };
        fs::rename(staging.path().join(&name), out.join(&name)).map_err(failed(&out))?;
        let checksum = output(Command::new("sha256sum").arg(&name).current_dir(&out))?;
        write(&out.join(format!("{name}.sha256")), &checksum)?;
        println!("{}", out.join(name).display());
    }
    Ok(())
}

struct Package<'a> {
    options: &'a Options,
    binary: &'a Path,
    version: &'a str,
    staging: &'a Path,
}

impl Package<'_> {
    /// Builds the tarball, and returns its file name in the staging directory.
    fn tarball(&self) -> Outcome<String> {
        let folder = format!("quorate-{}-linux-{}", self.version, std::env::consts::ARCH);
        let prefix = self.staging.join(&folder);
        self.install(&prefix)?;
        let sample = "share/doc/quorate/deploy/package/quorate.toml";
        for (path, name) in [(UNIT, "quorate.service"), (sample, "quorate.toml")] {
            write(&prefix.join(path), &source(name)?.replace("/usr/bin/", "/usr/local/bin/"))?;
        }
        let name = format!("{folder}.tar.gz");
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
        tar.arg(format!("--use-compress-program=gzip -n -{}", self.options.compression));
        output(tar.args(["--file", &name, &folder]).current_dir(self.staging)).map(|_| name)
    }

    /// Builds the Debian package, and returns its file name in the staging directory.
    fn deb(&self) -> Outcome<String> {
        let architecture = output(Command::new("dpkg").arg("--print-architecture"))
            .map_err(|error| format!("{error}; without dpkg, use --format tar"))?;
        let (architecture, tree) = (architecture.trim(), self.staging.join("tree"));
        self.install(&tree.join("usr"))?;
        write(&tree.join("usr").join(UNIT), &source("quorate.service")?)?;
        write(&tree.join("etc/quorate/quorate.toml"), &source("quorate.toml")?)?;
        let documents = tree.join("usr/share/doc/quorate");
        fs::copy(documents.join("LICENSE"), documents.join("copyright"))
            .map_err(failed(&documents))?;
        write(&tree.join("DEBIAN/control"), &self.control(&tree, architecture)?)?;
        write(&tree.join("DEBIAN/conffiles"), "/etc/quorate/quorate.toml\n")?;
        for script in ["postinst", "prerm", "postrm"] {
            let path = tree.join("DEBIAN").join(script);
            write(&path, &source(&format!("debian/{script}"))?)?;
            make_executable(&path)?;
        }
        let name = format!("quorate_{}_{architecture}.deb", debian_version(self.version));
        let mut build = Command::new("dpkg-deb");
        build.args(["--root-owner-group", "-Zgzip", &format!("-z{}", self.options.compression)]);
        output(build.args(["--build", "tree", &name]).current_dir(self.staging)).map(|_| name)
    }

    fn control(&self, tree: &Path, architecture: &str) -> Outcome<String> {
        let headers = output(Command::new("objdump").arg("-p").arg(self.binary))?;
        let size = output(Command::new("du").args(["-sk", "--apparent-size"]).arg(tree))?;
        Ok(format!(
            "Package: quorate\nVersion: {}\nArchitecture: {architecture}\nMaintainer: {}\n\
             Installed-Size: {}\nDepends: {}\nRecommends: ca-certificates\n\
             Suggests: postgresql-client\nSection: database\nPriority: optional\n\
             Description: distributed SQL database compatible with PostgreSQL\n \
             Every node accepts reads and writes. It runs as one process or as a cluster\n \
             across zones and regions.\n",
            debian_version(self.version),
            self.options.maintainer,
            size.split_whitespace().next().unwrap_or_default(),
            dependencies(&headers),
        ))
    }

    /// Writes `bin` and `share` below `prefix`.
    fn install(&self, prefix: &Path) -> Outcome {
        let (installed, documents) = (prefix.join("bin/quorate"), prefix.join("share/doc/quorate"));
        for folder in [&prefix.join("bin"), &documents] {
            fs::create_dir_all(folder).map_err(failed(folder))?;
        }
        output(Command::new("strip").arg("-o").arg(&installed).arg(self.binary))?;
        make_executable(&installed)?;
        for (shell, path) in COMPLETIONS {
            let script = output(Command::new(&installed).args(["completions", shell]))?;
            write(&prefix.join(path), &script)?;
        }
        let pages = prefix.join("share/man/man1");
        output(Command::new(&installed).arg("man").arg(&pages))?;
        output(Command::new("gzip").args(["-9", "-n", "-r"]).arg(&pages))?;
        let mut copy = Command::new("cp");
        copy.args(["-r", "--parents", "--no-preserve=mode"]).args(DOCUMENTS).current_dir(root());
        let linked = book::linked_files(&root()).map_err(|error| error.to_string())?;
        let is_listed = |path: &str| DOCUMENTS.iter().any(|name| Path::new(path).starts_with(name));
        copy.args(linked.keys().filter(|path| !is_listed(path)));
        let documents = std::path::absolute(&documents).map_err(failed(&documents))?;
        output(copy.arg(documents)).map(drop)
    }
}

/// Converts a version to Debian's form, in which a pre-release needs a tilde to sort before its
/// release.
fn debian_version(version: &str) -> String {
    version.replace('-', "~")
}

/// Computes the Debian package's `Depends` field from `headers`, the output of `objdump -p` for the
/// binary.
fn dependencies(headers: &str) -> String {
    let versions = headers.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_2."));
    let minor = versions.filter_map(|version| version.split('.').next()?.parse::<u32>().ok()).max();
    let libc = minor.map(|minor| format!("libc6 (>= 2.{minor})"));
    let libgcc = headers.contains("libgcc_s.so").then(|| "libgcc-s1".to_owned());
    [libc, libgcc, Some("passwd".to_owned())].into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn source(name: &str) -> Outcome<String> {
    let path = root().join("deploy/package").join(name);
    fs::read_to_string(&path).map_err(failed(&path))
}

fn write(path: &Path, text: &str) -> Outcome {
    let parent = path.parent().expect("a file in a directory");
    fs::create_dir_all(parent).and_then(|()| fs::write(path, text)).map_err(failed(path))
}

fn make_executable(path: &Path) -> Outcome {
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).map_err(failed(path))
}

fn output(command: &mut Command) -> Outcome<String> {
    let program = command.get_program().display().to_string();
    match command.stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Ok(output) => Err(format!("{program} failed: {}", output.status)),
        Err(error) => Err(format!("could not run {program}: {error}")),
    }
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debian_package_requires_the_newest_glibc_version_the_binary_uses() {
        let headers = "NEEDED libgcc_s.so.1\n 0x1 GLIBC_2.9\n 0x2 GLIBC_2.34\n 0x3 GLIBC_2.2.5\n";
        assert_eq!(dependencies(headers), "libc6 (>= 2.34), libgcc-s1, passwd");
        assert_eq!(dependencies(""), "passwd", "a static binary");
    }
}
