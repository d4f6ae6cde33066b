//! Lists and describes the certificates in a directory.

use std::fmt;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use exit::{Code, Exit, from_io};
use rustls::pki_types::CertificateDer;
use transport::certificates::read_chain;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::issue::{Kind, now};

/// A certificate on disk.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    pub file: PathBuf,
    pub kind: Kind,
    pub subject: String,
    pub names: Vec<String>,
    /// The expiry date, as `YYYY-MM-DD`.
    pub expires: String,
    /// The days until the certificate expires; negative if it has expired.
    pub days_left: i64,
    /// The last valid second, in Unix time.
    pub not_after: i64,
    pub der: CertificateDer<'static>,
}

impl CertificateInfo {
    /// The seconds until the certificate expires; negative if it has expired.
    pub fn seconds_left(&self) -> i64 {
        self.not_after - now().as_secs().cast_signed()
    }

    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "file": self.file,
            "kind": self.kind.name(),
            "subject": self.subject,
            "names": self.names,
            "expires": self.expires,
            "days_left": self.days_left,
        })
    }
}

impl fmt::Display for CertificateInfo {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left = match self.days_left {
            ..0 => "EXPIRED".to_owned(),
            days => format!("{days} days left"),
        };
        let (kind, file) = (self.kind.name(), self.file.display());
        write!(formatter, "{kind:9}  {}  {left:>15}  {file}  {}", self.expires, self.subject)?;
        if !self.names.is_empty() {
            write!(formatter, " ({})", self.names.join(", "))?;
        }
        Ok(())
    }
}

/// Creates a directory with mode 0700.
pub fn create_directory(path: &Path) -> Result<(), Exit> {
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| from_io(path, "create", &error))
}

/// Lists the certificates in a CA directory: the CAs first, then nodes and clients by folder name.
pub fn all(directory: &Path) -> Result<Vec<CertificateInfo>, Exit> {
    let authority = directory.join("ca.crt");
    if !authority.exists() {
        let hint = "create a CA with `quorate cert create-ca`";
        return Err(Exit::new(Code::Usage, format!("{} not found; {hint}", authority.display())));
    }
    let mut found = read(&authority, Kind::Authority)?;
    let entries = std::fs::read_dir(directory).map_err(|e| from_io(directory, "read", &e))?;
    let mut folders: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    folders.sort();
    for folder in folders.iter().filter(|folder| folder.is_dir()) {
        for kind in [Kind::Node, Kind::Client] {
            let file = folder.join(kind.certificate_file());
            if file.exists() {
                found.extend(read(&file, kind)?);
            }
        }
    }
    Ok(found)
}

pub fn read(file: &Path, kind: Kind) -> Result<Vec<CertificateInfo>, Exit> {
    let unusable = |reason: &dyn fmt::Display| {
        Exit::new(Code::DataDirectory, format!("{} cannot be read: {reason}", file.display()))
    };
    let all = read_chain(file).map_err(|error| unusable(&error))?;
    all.iter()
        .map(|der| {
            let (_, parsed) = X509Certificate::from_der(der).map_err(|error| unusable(&error))?;
            Ok(describe(file, kind, der.clone(), &parsed))
        })
        .collect()
}

fn describe(
    file: &Path,
    kind: Kind,
    der: CertificateDer<'static>,
    certificate: &X509Certificate<'_>,
) -> CertificateInfo {
    let subject = certificate.subject().iter_common_name().next();
    let subject = subject.and_then(|name| name.as_str().ok()).unwrap_or_default().to_owned();
    let mut names = Vec::new();
    if let Ok(Some(alternatives)) = certificate.subject_alternative_name() {
        for name in &alternatives.value.general_names {
            match name {
                GeneralName::DNSName(name) => names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => names.extend(address(bytes)),
                _ => {}
            }
        }
    }
    let not_after = certificate.validity().not_after;
    let now = i64::try_from(now().as_secs()).unwrap_or(i64::MAX);
    let days_left = (not_after.timestamp() - now).div_euclid(86_400);
    let expires = not_after.to_datetime().date().to_string();
    let not_after = not_after.timestamp();
    CertificateInfo {
        file: file.to_owned(),
        kind,
        subject,
        names,
        expires,
        days_left,
        not_after,
        der,
    }
}

fn address(bytes: &[u8]) -> Option<String> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(IpAddr::from(four).to_string());
    }
    <[u8; 16]>::try_from(bytes).ok().map(|sixteen| IpAddr::from(sixteen).to_string())
}
