//! A node's TLS certificates, which can be reloaded while it runs.
//!
//! A node's certificate carries the [`node_name`] of its id. The connecting side checks that the
//! certificate names the node that it wants to reach. The accepting side checks that it names the
//! node that the peer claims to be in its hello message. Both verify the signature of the cluster's
//! CA. So neither another node nor a client can impersonate a node.
//!
//! Certificates name ids, because ids are stable and addresses are not. Only TLS 1.3 is allowed,
//! without session resumption, which would bypass a replaced certificate. Expiry is checked in the
//! handshake, and revocation before each read and write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use tokio::sync::watch;

use crate::error::OpenError;
use crate::revocation::Revocations;

/// The numbers that follow `node-` in the bytes of a certificate, and so may be its node's id.
fn possible_nodes(certificate: &[u8]) -> Vec<u64> {
    let text = String::from_utf8_lossy(certificate).to_ascii_lowercase();
    let numbers = text.split("node-").filter_map(|rest| rest.split('.').next()?.parse().ok());
    numbers.filter(|node| (1..protocol::node_id::SUCCESSOR_STEP.into()).contains(node)).collect()
}

/// The name that a node's certificate carries.
pub fn node_name(node: u64) -> String {
    format!("node-{}.quorate.internal", certified_id(node))
}

/// The node id that `node`'s certificate carries. A node that [replaces another](protocol::node_id)
/// has a new id, but uses the certificate of the original node.
pub fn certified_id(node: u64) -> u64 {
    u32::try_from(node).map_or(node, |node| protocol::node_id::original(node).into())
}

pub(crate) fn server_name(node: u64) -> ServerName<'static> {
    ServerName::try_from(node_name(node)).expect("letters, digits and dots")
}

/// Whether the certificate carries the name of `node`.
pub(crate) fn is_of_node(certificate: &CertificateDer<'_>, node: u64) -> bool {
    ParsedCertificate::try_from(certificate)
        .is_ok_and(|parsed| verify_server_name(&parsed, &server_name(node)).is_ok())
}

/// The paths of the PEM files.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// The cluster's CA certificates. There are several during a CA rotation.
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Returns the paths of `ca.crt`, `node.crt` and `node.key` in `directory`.
    pub fn of_directory(directory: &Path) -> CertificateFiles {
        CertificateFiles {
            authority: directory.join("ca.crt"),
            certificate: directory.join("node.crt"),
            key: directory.join("node.key"),
        }
    }
}

pub(crate) struct Configs {
    roots: Arc<RootCertStore>,
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    /// The client configuration for dialing an address whose node id is unknown.
    pub any_node_client: Arc<ClientConfig>,
}

/// Accepts any server certificate that the cluster's CA has signed, regardless of its name.
#[derive(Debug)]
struct AnyNode {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The certificates in use. [`CertificateStore::reload`] reads the files again: new connections use
/// the new certificates at once, and outgoing connections are replaced without losing a request.
pub struct CertificateStore {
    files: CertificateFiles,
    configs: ArcSwap<Configs>,
    generation: watch::Sender<u64>,
    revocations: Arc<Revocations>,
}

impl CertificateStore {
    pub fn open(files: CertificateFiles) -> Result<Arc<CertificateStore>, OpenError> {
        let configs = ArcSwap::from_pointee(read(&files)?);
        let (generation, revocations) = (watch::Sender::new(0), Arc::default());
        Ok(Arc::new(CertificateStore { files, configs, generation, revocations }))
    }

    /// The id of the node that the certificate names, if it names one.
    pub fn node(&self) -> Option<u64> {
        let read = CertificateDer::pem_file_iter(&self.files.certificate);
        let certificate = read.ok()?.next()?.ok()?;
        // A wildcard names node 1.
        let nodes = possible_nodes(&certificate).into_iter().chain([1]);
        nodes.filter(|node| is_of_node(&certificate, *node)).min()
    }

    /// The CA certificates that this node trusts.
    pub fn authorities(&self) -> Arc<RootCertStore> {
        self.configs.load().roots.clone()
    }

    /// Reads the files again. After an error the old certificates stay in use.
    pub fn reload(&self) -> Result<(), OpenError> {
        self.reload_for_new_connections()?;
        self.generation.send_modify(|generation| *generation += 1);
        Ok(())
    }

    /// Reads the files again like [`CertificateStore::reload`], but leaves open connections open,
    /// even after their certificates expire.
    pub fn reload_for_new_connections(&self) -> Result<(), OpenError> {
        self.configs.store(Arc::new(read(&self.files)?));
        Ok(())
    }

    /// Rejects peers whose certificate satisfies `is_revoked`, and closes their open connections.
    pub fn set_revoked(
        &self,
        is_revoked: impl Fn(&CertificateDer<'_>) -> bool + Send + Sync + 'static,
    ) {
        self.revocations.replace(Box::new(is_revoked));
    }

    pub(crate) fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    pub(crate) fn configs(&self) -> Arc<Configs> {
        self.configs.load_full()
    }

    pub(crate) fn generation(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }
}

/// Reads the certificates of a PEM file. Fails if the file contains none.
pub fn read_chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(chain) if chain.is_empty() => Err("the file contains no certificate".to_owned()),
        chain => chain.map_err(|error| error.to_string()),
    }
}

fn read(files: &CertificateFiles) -> Result<Configs, OpenError> {
    let unusable =
        |file: &Path, reason: String| OpenError::Certificate { file: file.to_owned(), reason };
    let certificates = |file: &Path| read_chain(file).map_err(|reason| unusable(file, reason));
    let mut roots = RootCertStore::empty();
    for authority in certificates(&files.authority)? {
        roots.add(authority).map_err(|error| unusable(&files.authority, error.to_string()))?;
    }
    let roots = Arc::new(roots);
    let chain = certificates(&files.certificate)?;
    let key = PrivateKeyDer::from_pem_file(&files.key)
        .map_err(|error| unusable(&files.key, error.to_string()))?;
    let of_chain = |error: rustls::Error| unusable(&files.certificate, error.to_string());
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|error| unusable(&files.authority, error.to_string()))?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(of_chain)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(of_chain)?;
    // Disable TLS session resumption. A resumed session would skip the certificate check, even if
    // the certificate has been replaced since.
    server.send_tls13_tickets = 0;
    let any_node =
        AnyNode { roots: roots.clone(), algorithms: provider.signature_verification_algorithms };
    let client = || {
        ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(of_chain)
    };
    let mut any_node_client = client()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(any_node))
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(of_chain)?;
    let mut client = client()?
        .with_root_certificates(roots.clone())
        .with_client_auth_cert(chain, key)
        .map_err(of_chain)?;
    client.resumption = rustls::client::Resumption::disabled();
    any_node_client.resumption = rustls::client::Resumption::disabled();
    let (server, client, any_node_client) =
        (Arc::new(server), Arc::new(client), Arc::new(any_node_client));
    Ok(Configs { roots, server, client, any_node_client })
}
