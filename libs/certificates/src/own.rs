//! Manages a node's own certificate, which it presents to SQL clients. At the first start, the node
//! generates this certificate together with a CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use exit::{Code, Exit, from_io};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tls_acceptor::Acceptor;

use crate::files;
use crate::issue::{Authority, DAY, Kind, Request};
use crate::revocation::Revoked;

/// The validity in days of the CA and certificate that a node generates for itself. Nothing renews
/// them, so they must not expire in practice.
const OWN_DAYS: u32 = 36_500;
/// The common name of a certificate that a node issues for itself.
pub const OWN_SUBJECT: &str = "quorate node";

/// Generates a CA and a node certificate for `host`, unless the folder already has a certificate.
/// If the existing certificate is one that the node generated, and it does not name `host`, it is
/// reissued. An existing CA is never replaced, because clients and other nodes trust it.
pub fn ensure(folder: &Path, host: &str, node: u64) -> Result<(), Exit> {
    let request = |mut names: Vec<String>| {
        let host = host.trim_matches(['[', ']']);
        let address = host.parse::<std::net::IpAddr>().ok();
        let name = address.map_or_else(|| host.to_owned(), |address| address.to_string());
        if !address.is_some_and(|address| address.is_unspecified()) && !names.contains(&name) {
            names.push(name);
        }
        Request {
            kind: Kind::Node,
            subject: OWN_SUBJECT.to_owned(),
            names,
            lifetime: DAY * OWN_DAYS,
        }
    };
    let Some(missing) = Kind::Node.files(folder).into_iter().find(|file| !file.exists()) else {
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
    };
    if folder.join("ca.crt").exists() {
        if !folder.join("ca.key").exists() {
            let message = format!("{} is missing; see quorate cert create-node", missing.display());
            return Err(Exit::new(Code::DataDirectory, message));
        }
        return Authority::read(folder)?.issue(folder, &request(own_names(node)));
    }
    std::fs::create_dir_all(folder).map_err(|error| from_io(folder, "create", &error))?;
    let authority = Authority::create(OWN_DAYS)?;
    authority.write(folder, "")?;
    authority.issue(folder, &request(own_names(node)))
}

fn own_names(node: u64) -> Vec<String> {
    ["localhost", "127.0.0.1", "::1", &transport::node_name(node)].map(str::to_owned).to_vec()
}

/// The names in the certificate that `node` issues for itself.
pub fn names(hosts: &[String], node: u64) -> Vec<String> {
    let mut names = own_names(node);
    for host in hosts {
        let host = host.trim_matches(['[', ']']).to_owned();
        names.extend((!names.contains(&host)).then_some(host));
    }
    names
}

/// The contents of `node.crt` and `node.key`. The node keeps them in memory, so that it can reload
/// its access rules and certificate revocations even while these two files are unreadable or
/// invalid.
#[derive(Clone)]
pub struct CertifiedKeyPem {
    file: PathBuf,
    pub certificate_pem: Vec<u8>,
    key_pem: Vec<u8>,
}

impl CertifiedKeyPem {
    pub fn read(folder: &Path) -> Result<CertifiedKeyPem, Exit> {
        let [file, key] = Kind::Node.files(folder);
        let read = |file: &Path| std::fs::read(file).map_err(|error| from_io(file, "read", &error));
        Ok(CertifiedKeyPem { certificate_pem: read(&file)?, key_pem: read(&key)?, file })
    }
}

/// Builds the TLS side of the SQL or HTTP listener. It offers TLS 1.2 and 1.3, and the ALPN
/// protocol `protocol`. If `clients` is set, a client may present a certificate. The certificate
/// must be signed by one of the CAs in `clients`, and must not be revoked.
pub fn acceptor(
    presented: &CertifiedKeyPem,
    clients: Option<(Arc<RootCertStore>, Revoked)>,
    protocol: &str,
) -> Result<Acceptor, Exit> {
    Acceptor::new(|provider| {
        let mut config = server_config(provider, presented, clients.clone())?;
        config.alpn_protocols = vec![protocol.into()];
        Ok(config)
    })
}

fn server_config(
    provider: Arc<CryptoProvider>,
    presented: &CertifiedKeyPem,
    clients: Option<(Arc<RootCertStore>, Revoked)>,
) -> Result<rustls::ServerConfig, Exit> {
    let CertifiedKeyPem { file, certificate_pem, key_pem } = presented;
    let unusable = |error: &dyn std::fmt::Display| {
        let message = format!("{} cannot be used: {error}", file.display());
        Exit::new(Code::DataDirectory, message)
    };
    let chain = CertificateDer::pem_slice_iter(certificate_pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| unusable(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|error| unusable(&error))?;
    let verifier = match clients {
        None => WebPkiClientVerifier::no_client_auth(),
        Some((roots, revoked)) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
                .allow_unauthenticated()
                .build()
                .map_err(|error| unusable(&error))?;
            revoked.enforce(verifier)
        }
    };
    rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(|error| unusable(&error))
}
