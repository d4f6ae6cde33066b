//! The SQL listener's TLS configuration, and the CA and certificate generated at first start.

use std::path::Path;
use std::sync::Arc;

use gateway::TlsIdentity;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;

use crate::exit::{Code, Exit, from_io};
use crate::security::files::{self, Found};
use crate::security::issue::{Authority, Kind, Request};
use crate::security::revocation;

/// What a node makes for itself does not expire while it is used: nobody would renew it.
const OWN_DAYS: u32 = 36_500;
/// The common name of such a certificate.
const OWN_SUBJECT: &str = "quorate node";

/// So many days before a certificate expires the status says so.
const WARNING_DAYS: i64 = 30;

/// A node's certificate that has expired, or soon will.
pub struct Expiry(Found);

impl Expiry {
    pub fn is_past(&self) -> bool {
        self.0.days_left < 0
    }
}

impl std::fmt::Display for Expiry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (file, day) = (self.0.file.display(), &self.0.expires);
        let tense = if self.is_past() { "expired" } else { "expires" };
        write!(
            formatter,
            "{file} {tense} on {day}: renew it with quorate cert rotate, and send a running node SIGHUP"
        )
    }
}

/// `None` while the node's certificate in the folder has long to go.
pub fn expiry(folder: &Path) -> Option<Expiry> {
    own(folder).filter(|own| own.days_left < WARNING_DAYS).map(Expiry)
}

/// The node's certificate in the folder.
pub fn own(folder: &Path) -> Option<Found> {
    files::read(&folder.join(Kind::Node.certificate_file()), Kind::Node).ok()?.into_iter().next()
}

/// Generates a CA and a node certificate for `host`, unless there is a certificate. One that was generated earlier is
/// reissued if it lacks the host.
pub fn ensure(folder: &Path, host: &str, node: u64) -> Result<(), Exit> {
    let request = |mut names: Vec<String>| {
        let host = host.trim_matches(['[', ']']);
        let address = host.parse::<std::net::IpAddr>().ok();
        let name = address.map_or_else(|| host.to_owned(), |address| address.to_string());
        if !address.is_some_and(|address| address.is_unspecified()) && !names.contains(&name) {
            names.push(name);
        }
        Request { kind: Kind::Node, subject: OWN_SUBJECT.to_owned(), names, days: OWN_DAYS }
    };
    if Kind::Node.files(folder).iter().all(|file| file.exists()) {
        let chain = files::read(&folder.join(Kind::Node.certificate_file()), Kind::Node);
        if let Ok([own]) = chain.as_deref()
            && own.subject == OWN_SUBJECT
            && let wanted = request(own.names.clone())
            && wanted.names != own.names
            && let Err(error) = Authority::read(folder).and_then(|ca| ca.issue(folder, &wanted))
        {
            tracing::warn!(%error, "could not add this node's host names to its certificate");
        }
        return Ok(());
    }
    std::fs::create_dir_all(folder).map_err(|error| from_io(folder, "create", &error))?;
    let authority = Authority::create(OWN_DAYS)?;
    authority.write(folder, "")?;
    authority.issue(folder, &request(own_names(node)))
}

fn own_names(node: u64) -> Vec<String> {
    ["localhost", "127.0.0.1", "::1", &transport::node_name(node)].map(str::to_owned).to_vec()
}

/// Replaces the certificate in `folder` with one for `node` and `hosts` from the CA in `ca_directory`.
pub fn issue_own(
    ca_directory: &Path,
    folder: &Path,
    hosts: &[String],
    node: u64,
) -> Result<(), Exit> {
    let (authority, mut names) = (Authority::read(ca_directory)?, own_names(node));
    for host in hosts {
        let host = host.trim_matches(['[', ']']).to_owned();
        names.extend((!names.contains(&host)).then_some(host));
    }
    files::make_directory(folder)?;
    let subject = OWN_SUBJECT.to_owned();
    authority.issue(folder, &Request { kind: Kind::Node, subject, names, days: OWN_DAYS })?;
    revocation::copy_list(ca_directory, folder)
}

/// What the SQL listener presents: TLS 1.2 and 1.3, with ALPN `postgresql` for direct negotiation. With `authorities`
/// clients are asked for a certificate that these have signed, and may have none.
pub fn identity(
    folder: &Path,
    authorities: Option<Arc<RootCertStore>>,
) -> Result<TlsIdentity, Exit> {
    let [certificate, key] = Kind::Node.files(folder);
    let unusable = |error: &dyn std::fmt::Display| {
        let message = format!("{} cannot be used: {error}", certificate.display());
        Exit::new(Code::DataDirectory, message)
    };
    let certificate_pem =
        std::fs::read(&certificate).map_err(|error| from_io(&certificate, "read", &error))?;
    let chain = CertificateDer::pem_slice_iter(&certificate_pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| unusable(&error))?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(&error))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = match authorities {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(roots) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
                .allow_unauthenticated()
                .build()
                .map_err(|error| unusable(&error))?;
            revocation::enforce(folder, verifier)?
        }
    };
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(|error| unusable(&error))?;
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(TlsIdentity { server: Arc::new(config), certificate_pem })
}
