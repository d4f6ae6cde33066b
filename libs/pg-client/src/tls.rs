//! TLS negotiation and verification of the server's certificate, at libpq's three levels.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{frontend, named_file};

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

/// Runs the handshake of TLS 1.2 or 1.3. `ca_file` is a PEM file, needed unless nothing is
/// verified. It is read on this thread and may be a pipe, so it must be the choice of the user who
/// runs the program.
pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    verification: Verification,
    ca_file: Option<&Path>,
) -> Result<TlsStream<S>, TlsError> {
    connect(stream, host, configuration(verification, ca_file, |path| std::fs::read(path))?).await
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let web_pki = match verification {
        Verification::None => None,
        Verification::Full | Verification::Chain => {
            let path = ca_file.ok_or(TlsError::MissingCaFile)?;
            let invalid = |reason| TlsError::InvalidCaFile { path: path.to_owned(), reason };
            let pem = read(path).map_err(|error| invalid(error.to_string()))?;
            let roots = Arc::new(parse_roots(&pem).map_err(invalid)?);
            let built =
                WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build();
            Some(built.map_err(|error| invalid(error.to_string()))?)
        }
    };
    let verifier = Verifier {
        web_pki,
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

fn parse_roots(pem: &[u8]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        let certificate = certificate.map_err(|error| error.to_string())?;
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    if roots.is_empty() {
        return Err("the file contains no certificate".to_owned());
    }
    Ok(roots)
}

/// Verifies the server's certificate. At every verification level, the server must prove that it
/// holds the certificate's private key.
#[derive(Debug)]
struct Verifier {
    /// The verifier for the server's certificate; `None` accepts any certificate.
    web_pki: Option<Arc<WebPkiServerVerifier>>,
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
        let Some(web_pki) = &self.web_pki else { return Ok(ServerCertVerified::assertion()) };
        match web_pki.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // rustls checks the host name last, so this error implies that the chain is valid.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.ignores_name => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
