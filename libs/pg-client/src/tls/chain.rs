//! Verifies the certificates that libpq accepts but the rules of the Web PKI do not. PostgreSQL's
//! manual makes all three kinds: X.509 version 1, self-signed, and a host name in the common name.
//!
//! The rules are those of OpenSSL for a TLS server. What OpenSSL would evaluate and this module
//! does not, such as name constraints, is refused.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{AuthorityKeyIdentifier, KeyIdentifier, ParsedExtension};
use x509_parser::x509::X509Version;

/// The most certificates in a chain, and the most that are taken from the server.
const MAXIMUM_LENGTH: usize = 10;

pub(super) type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];
type Verified = Result<(), CertificateError>;

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(CertificateError::BadEncoding),
    }
}

/// Whether the Web PKI refuses this form of a server's certificate, whoever has signed it.
pub(super) fn is_outside_web_pki(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 || certificate.is_ca()
}

/// The contents of the element at `index` of a DER sequence.
fn element(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let mut rest = Any::from_der(sequence).ok()?.1.data;
    for _ in 0..index {
        rest = Any::from_der(rest).ok()?.0;
    }
    Some(Any::from_der(rest).ok()?.1.data)
}

/// Verifies a signature of the certificate's key, with the first of `algorithms` that fits the key.
pub(super) fn verify_signature<'a>(
    signer: &X509Certificate<'_>,
    algorithms: impl IntoIterator<Item = &'a dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> Verified {
    let key = signer.public_key();
    let key_type = element(key.raw, 0);
    let fitting = algorithms.into_iter().find(|one| Some(&*one.public_key_alg_id()) == key_type);
    let algorithm = fitting.ok_or(CertificateError::BadSignature)?;
    algorithm
        .verify_signature(&key.subject_public_key.data, message, signature)
        .map_err(|_| CertificateError::BadSignature)
}

fn verify_signed_by(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: Algorithms<'_>,
) -> Verified {
    let (signed, signature) = (&certificate.tbs_certificate, &certificate.signature_value);
    if signed.signature != certificate.signature_algorithm || signature.unused_bits != 0 {
        return Err(CertificateError::BadSignature);
    }
    let named = element(certificate.as_raw(), 1);
    let algorithms = algorithms.iter().filter(|one| Some(&*one.signature_alg_id()) == named);
    verify_signature(issuer, algorithms.copied(), signed.as_ref(), &signature.data)
}

fn extensions<'a>(
    certificate: &'a X509Certificate<'_>,
) -> impl Iterator<Item = &'a ParsedExtension<'a>> {
    certificate.extensions().iter().map(|extension| extension.parsed_extension())
}

/// Whether `certificate` names `issuer` as its issuer. The signature is not checked.
fn names_issuer(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let has_other_key = |wanted: &KeyIdentifier<'_>| {
        extensions(issuer)
            .any(|own| matches!(own, ParsedExtension::SubjectKeyIdentifier(own) if own != wanted))
    };
    let is_other = |wanted: &AuthorityKeyIdentifier<'_>| {
        wanted.key_identifier.as_ref().is_some_and(has_other_key)
            || wanted.authority_cert_serial.is_some_and(|serial| serial != issuer.raw_serial())
    };
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && !extensions(certificate)
            .any(|one| matches!(one, ParsedExtension::AuthorityKeyIdentifier(one) if is_other(one)))
}

fn verify_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Verified {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now >= validity.not_after.timestamp() { Err(CertificateError::Expired) } else { Ok(()) }
}

/// Checks that a certificate may stand at `position` of a chain, where the server's own is at 0.
fn verify_purpose(certificate: &X509Certificate<'_>, position: usize, is_root: bool) -> Verified {
    let is_issuer = position > 0;
    // Version 1 has no extension that could mark a CA, so only a trusted root can be one.
    let is_old_root = is_root && certificate.version() == X509Version::V1;
    if is_issuer && !certificate.is_ca() && !is_old_root {
        return Err(CertificateError::InvalidPurpose);
    }
    certificate.extensions_map().map_err(|_| CertificateError::BadEncoding)?;
    for extension in certificate.extensions() {
        let is_allowed = match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(constraints) => {
                constraints.path_len_constraint.is_none_or(|most| position <= most as usize + 1)
            }
            ParsedExtension::KeyUsage(usage) if is_issuer => usage.key_cert_sign(),
            ParsedExtension::KeyUsage(usage) => {
                usage.digital_signature() || usage.key_encipherment() || usage.key_agreement()
            }
            ParsedExtension::ExtendedKeyUsage(usage) => usage.server_auth,
            ParsedExtension::NSCertType(usage) if is_issuer => usage.ssl_ca(),
            ParsedExtension::NSCertType(usage) => usage.ssl_server(),
            ParsedExtension::SubjectAlternativeName(_) => true,
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            ParsedExtension::NameConstraints(_) => {
                return Err(CertificateError::UnhandledCriticalExtension);
            }
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => true,
        };
        if !is_allowed {
            return Err(CertificateError::InvalidPurpose);
        }
    }
    Ok(())
}

/// Verifies that `leaf` leads to a self-signed certificate of `trusted`, or is one.
pub(super) fn verify(
    leaf: &X509Certificate<'_>,
    sent: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    algorithms: Algorithms<'_>,
    now: UnixTime,
) -> Verified {
    let trusted: Vec<_> = trusted.iter().filter_map(|der| parse(der).ok()).collect();
    let sent: Vec<_> = sent.iter().take(MAXIMUM_LENGTH).filter_map(|der| parse(der).ok()).collect();
    let (mut current, mut untrusted) = (leaf, &sent[..]);
    for position in 0..MAXIMUM_LENGTH {
        let is_root = names_issuer(current, current);
        if is_root && !trusted.iter().any(|one| one.as_raw() == current.as_raw()) {
            break;
        }
        verify_dates(current, now)?;
        verify_purpose(current, position, is_root)?;
        if is_root {
            return Ok(());
        }
        // A trusted issuer comes first, and the chain then continues only with trusted ones.
        let mut candidates = &trusted[..];
        match trusted.iter().any(|one| names_issuer(current, one)) {
            true => untrusted = &[],
            false => candidates = untrusted,
        }
        let issuers = candidates.iter().filter(|one| names_issuer(current, one));
        let Some(issuer) = issuers.min_by_key(|one| verify_dates(one, now).is_err()) else { break };
        verify_signed_by(current, issuer, algorithms)?;
        current = issuer;
    }
    Err(CertificateError::UnknownIssuer)
}
