//! With `--ca-dir`: a node issues and renews its own certificate, and watches the CA's directory.
//!
//! During a CA rotation, a node must not present a certificate of the new CA before all its peers
//! trust that CA. So a new `ca.crt` alone changes only the trusted CAs. The node issues a new
//! certificate when `quorate cert rotate` requests one, when the CA that signed its certificate is
//! no longer trusted, or when half of the certificate's lifetime has passed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use exit::Exit;
use exit::files::write_private;
use transport::{CertificateFiles, CertificateStore};

use crate::expiry::Chain;
use crate::files::{self, CertificateInfo};
use crate::issue::{Authority, DAY, Kind, Request, now};
use crate::own::OWN_SUBJECT;
use crate::revocation::{Revoked, next_serial};

pub const DEFAULT_LIFETIME: Duration = DAY.saturating_mul(365);
/// The name of the file in the CA's directory that holds the time of the last `quorate cert
/// rotate`. After a node has issued its new certificate, it copies the file into its own folder to
/// mark the request as done.
pub const ROTATION_FILE: &str = "ca.rotated";

/// Asks all nodes that use this CA directory to issue themselves new certificates.
pub fn request_rotation(ca_directory: &Path) -> Result<(), Exit> {
    write_private(&ca_directory.join(ROTATION_FILE), format!("{}\n", now().as_nanos()).as_bytes())
}

/// Replaces a file atomically. If no new file can be created, as on a full disk, the old file is
/// overwritten in place, which needs no new disk block. A crash can leave an overwritten file torn.
/// That is tolerable, because the node issues a new certificate at its next start.
fn replace(path: &Path, bytes: &[u8]) -> Result<(), Exit> {
    let overwrite = || {
        let mut file = File::options().write(true).open(path)?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    write_private(path, bytes).or_else(|exit| overwrite().map_err(|_| exit))
}

/// Issues and renews the node's certificate in `folder`, using the CA in `ca_directory`.
#[derive(Clone)]
pub struct Renewal {
    pub ca_directory: PathBuf,
    pub folder: PathBuf,
    pub lifetime: Duration,
}

impl Renewal {
    pub fn is_due(&self, own: &CertificateInfo) -> bool {
        own.seconds_left() <= (self.lifetime / 2).as_secs().cast_signed()
    }

    /// Issues a new node certificate at startup, except during a CA rotation. During a rotation,
    /// the node keeps a certificate that the previous CA signed, provided that the certificate is
    /// still valid, is for `names`, and is not due for renewal. A pending request from
    /// [`request_rotation`] always causes a new certificate to be issued.
    pub fn issue_at_start(&self, names: &[String]) -> Result<(), Exit> {
        let revoked = Revoked::read([self.ca_directory.as_path()])?;
        let sorted = |names: &[String]| names.iter().cloned().collect::<BTreeSet<_>>();
        self.issue_unless(names, next_serial(None), |chain| {
            chain.signer > Some(0)
                && !revoked.contains(&chain.own.der)
                && sorted(&chain.own.names) == sorted(names)
                && CertificateStore::open(CertificateFiles::of_directory(&self.folder)).is_ok()
        })
    }

    /// Copies the trusted CAs from the CA's directory into the node's folder, and renews the node's
    /// certificate if that is due.
    pub fn follow(&self, names: &[String]) -> Result<(), Exit> {
        let current = Chain::read(&self.folder).ok().map(|chain| chain.own.der);
        self.issue_unless(names, next_serial(current.as_ref()), |chain| chain.signer.is_some())
    }

    fn issue_unless(
        &self,
        names: &[String],
        serial: Vec<u8>,
        may_keep: impl Fn(&Chain) -> bool,
    ) -> Result<(), Exit> {
        let rotation = |folder: &Path| std::fs::read(folder.join(ROTATION_FILE)).ok();
        let requested = rotation(&self.ca_directory)
            .filter(|last| rotation(&self.folder).as_ref() != Some(last));
        let authority = Authority::read(&self.ca_directory)?;
        files::create_directory(&self.folder)?;
        authority.copy_trusted(&self.folder)?;
        let is_good = |chain: Chain| may_keep(&chain) && !self.is_due(&chain.own);
        if requested.is_none() && Chain::read(&self.folder).is_ok_and(is_good) {
            return Ok(());
        }
        let (subject, names) = (OWN_SUBJECT.to_owned(), names.to_vec());
        let request = Request { kind: Kind::Node, subject, names, lifetime: self.lifetime };
        authority.issue_numbered(&self.folder, &request, Some(serial), replace)?;
        requested.map_or(Ok(()), |last| write_private(&self.folder.join(ROTATION_FILE), &last))
    }
}
