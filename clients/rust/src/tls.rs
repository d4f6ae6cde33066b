//! libpq's TLS parameters as a rustls configuration.
//!
//! With `sslrootcert`, the server's certificate and host name are verified in every mode. Without
//! it, `prefer` and `require` encrypt but accept any certificate, as libpq does. A login with a
//! token never accepts that.

use std::fmt::Display;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;

use crate::error::Error;

tokio::task_local! {
    /// Whether the connection that this task opens will send a token. The application can replace
    /// the rustls configuration, which does not tell whether it verifies. So [`AnyCertificate`]
    /// itself refuses such a connection.
    pub(crate) static SENDS_TOKEN: bool;
}

#[derive(Default)]
pub(crate) struct TlsOptions {
    pub(crate) mode: Option<String>,
    pub(crate) root_file: Option<String>,
    pub(crate) certificate_file: Option<String>,
    pub(crate) key_file: Option<String>,
}

impl TlsOptions {
    pub(crate) fn load(&self) -> Result<(SslMode, ClientConfig), Error> {
        let mode = match self.mode.as_deref().unwrap_or("prefer") {
            "disable" => SslMode::Disable,
            "prefer" => SslMode::Prefer,
            mode @ ("verify-ca" | "verify-full") if self.root_file.is_none() => {
                return Err(Error::Config(format!("sslmode={mode} requires sslrootcert")));
            }
            "require" | "verify-ca" | "verify-full" => SslMode::Require,
            mode => return Err(Error::Config(format!("invalid sslmode \"{mode}\""))),
        };
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let provider = Arc::new(crypto::ring::default_provider());
        let any = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions");
        let builder = match &self.root_file {
            Some(file) => builder.with_root_certificates(roots(file)?),
            None => builder.dangerous().with_custom_certificate_verifier(any),
        };
        let mut config = match (&self.certificate_file, &self.key_file) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(file)) => {
                let key = PrivateKeyDer::from_pem_file(file).map_err(unusable(file))?;
                let chain = certificates(certificate)?;
                builder.with_client_auth_cert(chain, key).map_err(unusable(file))?
            }
            _ => return Err(Error::Config("give sslcert and sslkey together".to_owned())),
        };
        // The server requires this ALPN protocol name with `sslnegotiation=direct`.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok((mode, config))
    }
}

fn unusable<E: Display>(file: &str) -> impl Fn(E) -> Error {
    move |error| Error::Config(format!("could not use \"{file}\": {error}"))
}

fn certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all = CertificateDer::pem_file_iter(file).map_err(unusable(file))?;
    let all = all.collect::<Result<Vec<_>, _>>().map_err(unusable(file))?;
    if all.is_empty() { Err(unusable(file)("it holds no PEM certificate")) } else { Ok(all) }
}

fn roots(file: &str) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(unusable(file))?;
    }
    Ok(roots)
}

/// A verifier that accepts any server certificate. It still checks that the server holds the
/// certificate's private key, because SCRAM channel binding relies on that check.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if SENDS_TOKEN.try_get().unwrap_or(false) {
            let message = "a token or password callback needs verified TLS; give sslrootcert";
            return Err(rustls::Error::General(message.to_owned()));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
