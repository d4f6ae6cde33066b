//! The list of a node's files.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certificates::revocation::LIST_FILE;
use data_directory::{CERTIFICATES, MAPS_FILE, RULES_FILE};
use gateway::HbaRules;
use tokens::KeyLocation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Certificate,
    NodeKey,
    Authorities,
    AuthorityKey,
    Revocations,
    Rules,
    IdentityMaps,
    /// The key set of a token rule, or the CAs of its provider.
    TokenKeys,
    /// The private key of `quorate token`, if it lies beside a key set. The node does not read it.
    SigningKey,
    /// A directory.
    Extensions,
    AuditLog,
    AdminPassword,
    ArchiveKey,
}

/// The options and settings that name a node's files.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    pub data_dir: PathBuf,
    pub is_secure: bool,
    pub certs_dir: Option<PathBuf>,
    pub ca_dir: Option<PathBuf>,
    pub hba_file: Option<PathBuf>,
    pub extension_dir: Option<PathBuf>,
    pub audit_log: Option<PathBuf>,
    pub admin_password_file: Option<PathBuf>,
    pub archive_key_file: Option<PathBuf>,
}

impl Sources {
    pub fn certificate_folder(&self) -> PathBuf {
        self.certs_dir.clone().unwrap_or_else(|| self.data_dir.join(CERTIFICATES))
    }

    pub fn rules_file(&self) -> PathBuf {
        self.hba_file.clone().unwrap_or_else(|| self.data_dir.join(RULES_FILE))
    }

    /// Every file that a node with these rules uses, or would use if it existed.
    pub fn files(&self, rules: &HbaRules) -> Vec<(Kind, PathBuf)> {
        let mut files = Vec::new();
        if self.is_secure {
            let own = self.certificate_folder();
            files.push((Kind::Certificate, own.join("node.crt")));
            files.push((Kind::NodeKey, own.join("node.key")));
            for folder in std::iter::once(&own).chain(&self.ca_dir) {
                files.push((Kind::Authorities, folder.join("ca.crt")));
                files.push((Kind::AuthorityKey, folder.join("ca.key")));
                files.push((Kind::Revocations, folder.join(LIST_FILE)));
            }
            files.push((Kind::Rules, self.rules_file()));
            files.push((Kind::IdentityMaps, self.rules_file().with_file_name(MAPS_FILE)));
        }
        let folder = self.rules_file().parent().map(Path::to_owned).unwrap_or_default();
        for keys in rules.token_rules().map(|rule| &rule.policy.keys) {
            match &keys.location {
                KeyLocation::File(path) => {
                    files.push((Kind::TokenKeys, folder.join(path)));
                    files.push((
                        Kind::SigningKey,
                        folder.join(path).with_file_name(tokens::KEY_FILE),
                    ));
                }
                KeyLocation::Url(_) | KeyLocation::Discovery { .. } => {}
            }
            files.extend(keys.authorities.iter().map(|path| (Kind::TokenKeys, folder.join(path))));
        }
        let named = [
            (Kind::Extensions, &self.extension_dir),
            (Kind::AuditLog, &self.audit_log),
            (Kind::AdminPassword, &self.admin_password_file),
            (Kind::ArchiveKey, &self.archive_key_file),
        ];
        files.extend(named.into_iter().filter_map(|(kind, path)| Some((kind, path.clone()?))));
        files
    }
}

/// The data directory, of any node, that is or contains `path`.
pub fn data_directory_of(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.join("quorate.json").exists())
}

/// A file's inode, size and time of last change; `None` if it does not exist.
type Stamp = Option<(u64, u64, i64, i64)>;

/// A value that is computed again only when one of its files has changed.
#[derive(Default)]
pub struct Unchanged<T>(Option<(Vec<(PathBuf, Stamp)>, T)>);

impl<T: Clone> Unchanged<T> {
    pub fn get(&mut self, files: &[PathBuf], compute: impl FnOnce() -> T) -> T {
        let stamp = |one: std::fs::Metadata| (one.ino(), one.len(), one.ctime(), one.ctime_nsec());
        let stamps = files.iter().map(|file| (file.clone(), file.metadata().ok().map(stamp)));
        let stamps = Vec::from_iter(stamps);
        self.0.take_if(|(known, _)| *known != stamps);
        self.0.get_or_insert_with(|| (stamps, compute())).1.clone()
    }
}
