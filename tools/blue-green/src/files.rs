//! Gives a node of green the files of blue, and the options that name them.
//!
//! A file in a data directory is copied, because it goes away with blue. Any other file is shared, so
//! that a revocation or a new token key reaches both clusters. An existing copy is never replaced,
//! because the operator may have edited it; the guardrails report a difference.

use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

use archive::KeySource;
use certificates::files::create_directory;
use certificates::issue::{Authority, DAY, Request};
use certificates::renewal::ROTATION_FILE;
use certificates::revocation::LIST_FILE;
use data_directory::{CERTIFICATES, CONFIGURATION, MAPS_FILE, RULES_FILE};
use exit::files::write_private;
use exit::{Code, Exit, from_io};
use node_inventory::describe::is_built_in_name;
use node_inventory::rules::read_limited;
use node_inventory::{Kind, data_directory_of, extensions};
use rollout::options::Options;

use crate::local::LocalNode;

const CERTIFICATE_DAYS: u32 = 365;

enum Contents {
    /// Nothing is copied if the file does not exist.
    CopyOf(PathBuf),
    Text(String),
}

/// What one node of green gets.
#[derive(Default)]
pub struct Provision {
    /// Options of `quorate start`, with their values.
    pub options: Vec<(&'static str, OsString)>,
    /// It may contain credentials, so it is not put on the command line.
    pub key_command: Option<String>,
    files: Vec<(PathBuf, Contents)>,
}

/// Resolves the links and `..` in the longest part of `path` that exists.
fn resolved(path: &Path) -> PathBuf {
    let found = path.ancestors().find_map(|start| {
        let mut whole = start.canonicalize().ok()?;
        whole.extend(path.strip_prefix(start).ok()?);
        Some(whole)
    });
    found.unwrap_or_else(|| path.to_owned())
}

/// The path by which the node in `green_dir` reaches blue's `path`, or its copy.
fn place(path: &Path, green_dir: &Path) -> PathBuf {
    let real = resolved(path);
    match data_directory_of(&real).and_then(|root| real.strip_prefix(root).ok()) {
        Some(inner) => {
            let inner = inner.trim_prefix(CONFIGURATION).components();
            let inner = inner.filter(|part| matches!(part, Component::Normal(_)));
            green_dir.join(CONFIGURATION).join(PathBuf::from_iter(inner))
        }
        None if data_directory_of(path).is_some() => real,
        None => path.to_owned(),
    }
}

/// The names in blue's certificate that green does not get anyway.
fn names(blue: &LocalNode) -> Vec<String> {
    let all = blue.chain.iter().flat_map(|chain| &chain.own.names);
    all.filter(|name| !is_built_in_name(name)).cloned().collect()
}

impl Provision {
    /// `peer` has the options of the node of blue that this node replaces. With `has_own_certificates`,
    /// the operator has chosen green's `--certs-dir` or `--ca-dir`.
    pub fn new(
        blue: &LocalNode,
        peer: &Options,
        green_dir: &Path,
        has_own_certificates: bool,
    ) -> Result<Provision, Exit> {
        let (mut own, sources) = (Provision::default(), &blue.sources);
        let value = |name: &str| peer.get(name).and_then(|option| option.value.clone());
        let mut is_any_key_moved = false;
        for (kind, path) in sources.files(&blue.rules) {
            let is_of_node = path.parent() == Some(sources.certificate_folder().as_path());
            match kind {
                Kind::Revocations if is_of_node && !blue.is_access_replicated => {
                    let copy = green_dir.join(CERTIFICATES).join(LIST_FILE);
                    own.files.push((copy, Contents::CopyOf(path)));
                }
                Kind::TokenKeys => is_any_key_moved |= own.carry(&path, green_dir) != path,
                Kind::SigningKey => drop(own.carry(&path, green_dir)),
                Kind::Extensions => {
                    extensions::files(&path)
                        .iter()
                        .for_each(|file| drop(own.carry(file, green_dir)));
                    own.options.push(("--extension-dir", place(&path, green_dir).into()));
                }
                Kind::ArchiveKey => {
                    let key = own.carry(&path, green_dir);
                    own.options.push(("--archive-key-file", key.into()));
                }
                // `issue` makes the node's own, and `--ca-dir` follows below.
                Kind::Certificate
                | Kind::NodeKey
                | Kind::Authorities
                | Kind::AuthorityKey
                | Kind::Revocations => {}
                // These follow below, once the places of the token keys are known.
                Kind::Rules | Kind::IdentityMaps => {}
                // Its lines are not copied, and each node has its own path.
                Kind::AuditLog => {}
                // The role is replicated.
                Kind::AdminPassword => {}
            }
        }
        own.carry_rules(blue, green_dir, is_any_key_moved)?;
        if let Some(folder) = sources.ca_dir.as_ref().filter(|_| !has_own_certificates) {
            let shared = place(folder, green_dir);
            for name in ["ca.crt", "ca.key", LIST_FILE, ROTATION_FILE] {
                let copy = (shared.join(name), Contents::CopyOf(folder.join(name)));
                own.files.extend(shared.starts_with(green_dir).then_some(copy));
            }
            own.options.push(("--ca-dir", shared.into()));
            own.options.extend(value("cert-lifetime").map(|time| ("--cert-lifetime", time.into())));
            let hosts = rollout::options::joined(names(blue));
            own.options.extend(hosts.map(|hosts| ("--cert-hosts", hosts.into())));
        }
        if let Some(log) = value("audit-log") {
            let file = place(&blue.directory.join(&log), green_dir);
            let file = match file.file_name().filter(|_| file.starts_with(green_dir)) {
                _ if log == "stderr" => log.into(),
                Some(name) => green_dir.join(name),
                None => file,
            };
            own.options.push(("--audit-log", file.into()));
        }
        if blue.backup.enabled {
            let retention = format!("{}s", blue.backup.retention_seconds);
            own.options.push(("--archive-retention", retention.into()));
        }
        if let Some(KeySource::Command { command }) = &blue.archive_key {
            own.key_command = Some(command.clone());
        }
        Ok(own)
    }

    /// Copies the file if it is in a data directory. Returns its path for green.
    fn carry(&mut self, file: &Path, green_dir: &Path) -> PathBuf {
        let placed = place(file, green_dir);
        if placed.starts_with(green_dir) {
            self.files.push((placed.clone(), Contents::CopyOf(file.to_owned())));
        }
        placed
    }

    fn carry_rules(
        &mut self,
        blue: &LocalNode,
        green_dir: &Path,
        is_any_key_moved: bool,
    ) -> Result<(), Exit> {
        let mut file = blue.sources.rules_file();
        if !file.exists() {
            return Ok(());
        }
        let maps = file.with_file_name(MAPS_FILE);
        let is_moved = [&file, &maps].iter().any(|one| place(one, green_dir) != **one);
        if blue.is_access_replicated {
            // Green gets the rules with the rows, but an edit of a shared file must still reach it.
            self.options.extend((!is_moved).then(|| ("--hba-file", file.into())));
            return Ok(());
        }
        if is_any_key_moved || is_moved {
            let text = read_limited(&file).map_err(|error| from_io(&file, "read", &error))?;
            let folder = file.parent().unwrap_or(&blue.directory);
            let text =
                gateway::hba::replace_paths(&text, |key| place(&folder.join(key), green_dir));
            file = green_dir.join(RULES_FILE);
            self.files.push((file.clone(), Contents::Text(text)));
            self.files.push((green_dir.join(MAPS_FILE), Contents::CopyOf(maps)));
        }
        self.options.push(("--hba-file", file.into()));
        Ok(())
    }

    /// Writes the files that the node does not have yet.
    pub fn write(&self) -> Result<(), Exit> {
        self.files.iter().try_for_each(|(path, contents)| write(path, contents))
    }
}

fn write(path: &Path, contents: &Contents) -> Result<(), Exit> {
    if path.exists() {
        return Ok(());
    }
    let bytes = match contents {
        Contents::Text(text) => text.clone().into_bytes(),
        Contents::CopyOf(original) => match std::fs::read(original) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(|error| from_io(original, "read", &error))?,
        },
    };
    path.parent().map_or(Ok(()), create_directory)?;
    write_private(path, &bytes)
}

/// The directory with blue's `ca.key`. `given` is the `--ca-dir` of `create`.
pub fn authority_folder(blue: &LocalNode, given: Option<&Path>) -> Result<PathBuf, Exit> {
    let own = resolved(&blue.sources.certificate_folder());
    let found = own.ancestors().take(2).find(|folder| folder.join("ca.key").exists());
    let folder = given.or(blue.sources.ca_dir.as_deref()).or(found).ok_or_else(|| {
        let message = "green needs certificates from blue's CA; pass its directory with --ca-dir";
        Exit::new(Code::Usage, message)
    })?;
    Authority::read(folder).map(|_| folder.to_owned())
}

/// Issues the certificate of green's node `id`, unless it has one. It has `hosts` and the names of
/// blue's, and the node trusts the CAs that blue does.
pub fn issue(
    blue: &LocalNode,
    authority: &Path,
    green_dir: &Path,
    id: u32,
    hosts: Vec<String>,
) -> Result<(), Exit> {
    let (folder, kind) = (green_dir.join(CERTIFICATES), certificates::issue::Kind::Node);
    create_directory(&folder)?;
    if !folder.join(kind.certificate_file()).exists() {
        let names = certificates::own::names(&[hosts, names(blue)].concat(), id.into());
        let (subject, lifetime) = (format!("node {id}"), DAY * CERTIFICATE_DAYS);
        Authority::read(authority)?.issue(&folder, &Request { kind, subject, names, lifetime })?;
        let read = |folder: &Path| {
            let file = folder.join("ca.crt");
            std::fs::read_to_string(&file).map_err(|error| from_io(&file, "read", &error))
        };
        let (own, of_blue) = (read(&folder)?, read(&blue.sources.certificate_folder())?);
        if own != of_blue {
            write_private(&folder.join("ca.crt"), format!("{own}\n{of_blue}").as_bytes())?;
        }
    }
    // The only copy of the CA's key would otherwise be deleted with blue.
    if id == 1 && data_directory_of(&resolved(authority)).is_some() {
        write(&folder.join("ca.key"), &Contents::CopyOf(authority.join("ca.key")))?;
    }
    Ok(())
}
