//! TLS negotiation and verification of the server's certificate, at libpq's three levels.
//!
//! rustls verifies a certificate by the rules of the Web PKI. If it refuses one only for its form or
//! its name, `chain` and `host_name` decide by libpq's rules.

mod chain;
mod host_name;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{frontend, named_file};

/// The value of `sslrootcert` that stands for the operating system's CAs.
pub const SYSTEM_ROOTS: &str = "system";

pub fn is_system(ca_file: &Path) -> bool {
    ca_file.as_os_str() == SYSTEM_ROOTS
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// `verify-full`: the certificate is signed by the CA and names the host.
    Full,
    /// `verify-ca`: the certificate is signed by the CA.
    Chain,
    /// Any certificate is accepted. This protects against passive eavesdropping only.
    None,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("verifying the server's certificate needs a CA file (--ca-file or sslrootcert)")]
    MissingCaFile,
    #[error("CA file \"{}\": {reason}", path.display())]
    InvalidCaFile { path: PathBuf, reason: String },
    #[error("\"{0}\" is not a host name or an address")]
    InvalidHost(String),
    #[error("{0}")]
    Handshake(io::Error),
}

/// Sends SSLRequest and returns whether the server agreed. Only the one-byte reply is read, so
/// plaintext that was injected after it fails the handshake.
pub async fn request(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<bool> {
    stream.write_all(&frontend::ssl_request()).await?;
    Ok(stream.read_u8().await? == b'S')
}

/// Runs the handshake of TLS 1.2 or 1.3. `ca_file` is a PEM file or [`SYSTEM_ROOTS`], needed unless
/// nothing is verified. It is read on this thread and may be a pipe, so it must be the choice of the
/// user who runs the program.
pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    verification: Verification,
    ca_file: Option<&Path>,
) -> Result<TlsStream<S>, TlsError> {
    connect(stream, host, client_config(verification, ca_file)?).await
}

/// The configuration with which [`handshake`] verifies a server.
pub fn client_config(
    verification: Verification,
    ca_file: Option<&Path>,
) -> Result<ClientConfig, TlsError> {
    configuration(verification, ca_file, |path| std::fs::read(path))
}

/// Like [`handshake`], for a server that connects on behalf of a client who chose `ca_file`.
pub(crate) async fn handshake_for_client<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    verification: Verification,
    ca_file: Option<&Path>,
) -> Result<TlsStream<S>, TlsError> {
    let Some(path) = ca_file else { return handshake(stream, host, verification, None).await };
    let own = path.to_owned();
    let configure = move || configuration(verification, Some(&own), named_file::read);
    let configured = named_file::on_own_thread(configure).await.map_err(|error| {
        TlsError::InvalidCaFile { path: path.to_owned(), reason: error.to_string() }
    })?;
    connect(stream, host, configured?).await
}

async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    configuration: ClientConfig,
) -> Result<TlsStream<S>, TlsError> {
    let connector = TlsConnector::from(Arc::new(configuration));
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| TlsError::InvalidHost(host.to_owned()))?;
    connector.connect(name, stream).await.map_err(TlsError::Handshake)
}

/// The negotiated version and cipher suite, for display.
pub fn describe<S>(stream: &TlsStream<S>) -> Option<String> {
    let (_, session) = stream.get_ref();
    let version = session.protocol_version()?.as_str()?.replace('_', ".");
    let suite = session.negotiated_cipher_suite()?.suite().as_str()?;
    Some(format!("{version}, cipher {suite}"))
}

fn configuration(
    verification: Verification,
    ca_file: Option<&Path>,
    read: fn(&Path) -> io::Result<Vec<u8>>,
) -> Result<ClientConfig, TlsError> {
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let trust = match verification {
        Verification::None => None,
        Verification::Full | Verification::Chain => {
            let path = ca_file.ok_or(TlsError::MissingCaFile)?;
            let invalid = |reason| TlsError::InvalidCaFile { path: path.to_owned(), reason };
            let (certificates, roots) = match is_system(path) {
                true => system_roots(),
                false => read(path).map_err(|error| error.to_string()).and_then(parse_roots),
            }
            .map_err(invalid)?;
            let built =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            let web_pki = built.build().map_err(|error| invalid(error.to_string()))?;
            Some(Trust { web_pki, certificates })
        }
    };
    let verifier = Verifier {
        trust,
        ignores_name: verification == Verification::Chain,
        algorithms: provider.signature_verification_algorithms,
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

type Roots = (Vec<CertificateDer<'static>>, RootCertStore);

fn parse_roots(pem: Vec<u8>) -> Result<Roots, String> {
    let (mut certificates, mut roots) = (Vec::new(), RootCertStore::empty());
    for certificate in CertificateDer::pem_reader_iter(io::Cursor::new(pem)) {
        let certificate = certificate.map_err(|error| error.to_string())?;
        roots.add(certificate.clone()).map_err(|error| error.to_string())?;
        certificates.push(certificate);
    }
    if roots.is_empty() {
        return Err("the file contains no certificate".to_owned());
    }
    Ok((certificates, roots))
}

/// As in OpenSSL, `SSL_CERT_FILE` and `SSL_CERT_DIR` override the system's locations.
fn system_roots() -> Result<Roots, String> {
    let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
    roots.add_parsable_certificates(found.certs.iter().cloned());
    match found.errors.first() {
        _ if !roots.is_empty() => Ok((found.certs, roots)),
        Some(error) => Err(error.to_string()),
        None => Err("the system has no CA certificates".to_owned()),
    }
}

/// The certificates of the CA file.
#[derive(Debug)]
struct Trust {
    web_pki: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
}

/// Verifies the server's certificate. At every verification level, the server must prove that it
/// holds the certificate's private key.
#[derive(Debug)]
struct Verifier {
    /// `None` accepts any certificate.
    trust: Option<Trust>,
    ignores_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let accepted = Ok(ServerCertVerified::assertion());
        let Some(Trust { web_pki, certificates }) = &self.trust else { return accepted };
        let Err(refusal) =
            web_pki.verify_server_cert(certificate, intermediates, name, ocsp_response, now)
        else {
            return accepted;
        };
        // rustls checks the host name last, so this error implies that the chain is valid.
        let is_about_name = matches!(
            refusal,
            rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
            )
        );
        if is_about_name && self.ignores_name {
            return accepted;
        }
        let leaf = chain::parse(certificate)?;
        let is_named = self.ignores_name || host_name::is_named(&leaf, &name.to_str());
        let may_be_accepted =
            if is_about_name { is_named } else { chain::is_outside_web_pki(&leaf) };
        if !may_be_accepted {
            return Err(refusal);
        }
        // This is needed for a valid chain too: rustls has not applied the name constraints of the
        // CAs to the common name.
        chain::verify(&leaf, intermediates, certificates, self.algorithms.all, now)?;
        if is_named { accepted } else { Err(CertificateError::NotValidForName.into()) }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return crypto::verify_tls12_signature(
                message,
                certificate,
                signature,
                &self.algorithms,
            );
        }
        let offered = self.algorithms.mapping.iter().filter(|(one, _)| *one == signature.scheme);
        let algorithms = offered.flat_map(|(_, algorithms)| algorithms.iter().copied());
        let signer = chain::parse(certificate)?;
        chain::verify_signature(&signer, algorithms, message, signature.signature())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return crypto::verify_tls13_signature(
                message,
                certificate,
                signature,
                &self.algorithms,
            );
        }
        let signer = chain::parse(certificate)?;
        let key = signer.public_key().raw.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
