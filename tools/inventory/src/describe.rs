//! Turns a node's files and settings into the items of its inventory.
//!
//! Nodes of different releases compare the items, so their names and values must not change.

use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use audit::Classes;
use certificates::expiry::Chain;
use certificates::revocation::Revoked;
use gateway::HbaRules;
use replication::inventory::{ARCHIVE, ENCRYPTION, Item, Part, RETENTION};
use ring::digest::{Context, SHA256};
use rollout::options::Options;

use crate::{Kind, Sources, Unchanged, extensions};

/// The classes of a node that has `--audit-log` but not `--audit`.
pub const DEFAULT_AUDIT_CLASSES: &str = "connection,denied,role,ddl,operator";
const OTHER_AUDIT_CLASSES: &str = "read,write,function,misc";
const HASH_BYTES: usize = 16;
/// The size limit of an extension's script. No other file is that large.
const MAXIMUM_FILE_BYTES: u64 = 64 << 20;

/// The name of the item of a node that enforces just the rules that its cluster stores.
const STORED_RULES: &str = "stored";

/// How a node's access rules and revocations relate to those that its cluster stores.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sharing {
    /// The cluster stores them, so its standbys get them by replication.
    pub is_shared: bool,
    /// The node enforces just the stored rules.
    pub has_stored_rules: bool,
}

/// What a node has in force.
pub struct Loaded<'a> {
    pub sources: &'a Sources,
    pub options: &'a Options,
    /// `None` with `--insecure`.
    pub certificates: Option<(Chain, Revoked)>,
    pub rules: &'a HbaRules,
    pub sharing: Sharing,
    /// The addresses of the node itself, as `HOST:PORT`.
    pub addresses: &'a [String],
}

fn hash<T: AsRef<[u8]>>(pieces: impl IntoIterator<Item = T>) -> String {
    let mut context = Context::new(&SHA256);
    for piece in pieces {
        context.update(&(piece.as_ref().len() as u64).to_be_bytes());
        context.update(piece.as_ref());
    }
    context.finish().as_ref()[..HASH_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn hash_of_set<T: AsRef<[u8]> + Ord>(members: impl IntoIterator<Item = T>) -> String {
    hash(std::collections::BTreeSet::from_iter(members))
}

/// Empty unless `file` is a regular file that can be read.
fn contents(file: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    if file.is_file()
        && let Ok(opened) = std::fs::File::open(file)
        && opened.take(MAXIMUM_FILE_BYTES).read_to_end(&mut bytes).is_err()
    {
        bytes.clear();
    }
    bytes
}

/// The hash of a key set's keys in any order and layout, or else of the file's text.
fn hash_of_keys(file: &Path) -> String {
    let bytes = contents(file);
    let set: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let Some(keys) = set["keys"].as_array() else { return hash([bytes.trim_ascii()]) };
    let fields = keys.iter().filter_map(|key| key.as_object());
    hash_of_set(
        fields.map(|key| hash_of_set(key.iter().map(|(name, value)| format!("{name}={value}")))),
    )
}

/// Whether a certificate has `name` for any node on any machine, or for one node's id.
pub fn is_built_in_name(name: &str) -> bool {
    name == "localhost"
        || name.ends_with(".quorate.internal")
        || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

fn of_certificates(chain: &Chain, revoked: &Revoked, node: &Loaded<'_>) -> Vec<Item> {
    let hosts = node.addresses.iter().filter_map(|address| address.rsplit_once(':'));
    let hosts = Vec::from_iter(hosts.map(|(host, _)| host.trim_matches(['[', ']'])));
    let names = chain.own.names.iter().filter(|name| !is_built_in_name(name)).map(|name| {
        let is_own = hosts.iter().any(|host| host.eq_ignore_ascii_case(name));
        Item::new(Part::CertificateNames, name.to_lowercase()).local_if(is_own)
    });
    let mut items = Vec::from_iter(names);
    let authorities = hash_of_set(chain.authorities.iter().map(|one| &one.der[..]));
    items.push(Item::new(Part::Authorities, "").equal_to(authorities));
    let entries =
        Vec::from_iter(revoked.entries().map(|(issuer, serial)| [issuer, serial].concat()));
    if !entries.is_empty() {
        let item = Item::new(Part::Revocations, "").equal_to(hash_of_set(entries));
        items.push(item.local_if(node.sharing.is_shared));
    }
    items
}

fn of_options(options: &Options) -> Vec<Item> {
    let value = |name: &str| options.get(name).and_then(|option| option.value.as_deref());
    let mut items =
        Vec::from_iter(value("audit-log").map(|_| Item::new(Part::Audit, "--audit-log")));
    let classes = value("audit").or(value("audit-log").map(|_| DEFAULT_AUDIT_CLASSES));
    let parse = |text: &str| Classes::parse(text, Classes::OF_NODES).unwrap_or_default();
    let names = DEFAULT_AUDIT_CLASSES.split(',').chain(OTHER_AUDIT_CLASSES.split(','));
    let audited =
        names.filter(|name| classes.is_some_and(|all| parse(all).intersects(parse(name))));
    items.extend(audited.map(|name| Item::new(Part::Audit, format!("--audit {name}"))));
    let refusal = value("audit-on-failure").filter(|action| *action == "refuse");
    for (name, value) in [("--audit-role", value("audit-role")), ("--audit-on-failure", refusal)] {
        items.extend(value.map(|value| Item::new(Part::Audit, name).equal_to(value)));
    }
    items.extend(value("trusted-proxies").map(|list| {
        let sorted = Vec::from_iter(std::collections::BTreeSet::from_iter(list.split(',')));
        Item::new(Part::AccessRules, "--trusted-proxies").equal_to(sorted.join(","))
    }));
    items
}

/// Describes a node repeatedly, without reading its extensions each time.
#[derive(Default)]
pub struct Describer {
    extension_listing: Unchanged<Vec<PathBuf>>,
    extension_hash: Unchanged<String>,
    /// The extensions' files at the last call.
    pub extensions: Vec<PathBuf>,
}

impl Describer {
    /// The items of the node's files and start options. It blocks.
    pub fn describe(&mut self, node: &Loaded<'_>) -> Vec<Item> {
        let mut items = of_options(node.options);
        let Sharing { is_shared, has_stored_rules } = node.sharing;
        // The next primary needs no equal of what it gets by replication, but must enforce that.
        let is_replicated = is_shared && has_stored_rules;
        if let Some((chain, revoked)) = &node.certificates {
            items.extend(of_certificates(chain, revoked, node));
            let rules = Item::new(Part::AccessRules, "").equal_to(hash([node.rules.canonical()]));
            items.push(rules.local_if(is_replicated));
            let stored = Item::new(Part::AccessRules, STORED_RULES).local_if(!is_shared);
            items.extend(has_stored_rules.then_some(stored));
        }
        let mut keys = Vec::new();
        for (kind, path) in node.sources.files(node.rules) {
            match kind {
                Kind::TokenKeys => keys.push(hash_of_keys(&path)),
                Kind::Extensions => items.extend(self.of_extensions(&path)),
                // These are described above, as they were loaded.
                Kind::Certificate
                | Kind::Authorities
                | Kind::Revocations
                | Kind::Rules
                | Kind::IdentityMaps
                | Kind::AuditLog => {}
                // Each cluster may have its own secrets.
                Kind::NodeKey
                | Kind::AuthorityKey
                | Kind::SigningKey
                | Kind::AdminPassword
                | Kind::ArchiveKey => {}
            }
        }
        if !keys.is_empty() {
            items.push(Item::new(Part::TokenKeys, "").equal_to(hash(keys)).local_if(is_replicated));
        }
        items
    }

    fn of_extensions(&mut self, folder: &Path) -> Option<Item> {
        let mut watched = Vec::from_iter(self.extensions.iter().filter_map(|file| file.parent()));
        watched.dedup();
        let watched = watched.into_iter().chain([folder]).map(Path::to_owned);
        let watched = Vec::from_iter(watched.chain(self.extensions.iter().cloned()));
        self.extensions = self.extension_listing.get(&watched, || extensions::files(folder));
        let of_file = |file: &PathBuf| {
            hash([file.file_name().unwrap_or_default().as_encoded_bytes(), &contents(file)])
        };
        let all =
            self.extension_hash.get(&self.extensions, || hash(self.extensions.iter().map(of_file)));
        (!self.extensions.is_empty()).then(|| Item::new(Part::Extensions, "").equal_to(all))
    }
}

pub fn backup(status: &archive::service::Status) -> Vec<Item> {
    if !status.enabled {
        return Vec::new();
    }
    let retention = Item::new(Part::Backup, RETENTION).at_least(status.retention_seconds);
    let encryption = status.summary.encrypted.then(|| Item::new(Part::Backup, ENCRYPTION));
    [Item::new(Part::Backup, ARCHIVE), retention].into_iter().chain(encryption).collect()
}
