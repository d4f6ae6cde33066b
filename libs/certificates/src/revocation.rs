//! Revoked client and node certificates: `ca.crl`, an X.509 certificate revocation list beside
//! `ca.crt`.
//!
//! A node trusts the file as it trusts `ca.crt`, and matches entries by issuer name and serial
//! number. rustls's own CRL check cannot be used: during a CA rotation two CAs have the same name,
//! and rustls would reject every client of the CA that did not sign the list.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use exit::files::write_private;
use exit::{Code, Exit, from_io};
use rcgen::{RevokedCertParams, SerialNumber, date_time_ymd};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use transport::certificates::read_chain;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use crate::files;
use crate::issue::{Authority, Kind, now};

pub const LIST_FILE: &str = "ca.crl";

/// Identifies a certificate by its issuer's name and its serial number.
pub type CertificateId = (Vec<u8>, Vec<u8>);

fn id_of(certificate: &X509Certificate<'_>) -> CertificateId {
    (certificate.issuer().as_raw().to_vec(), certificate.serial.to_bytes_be())
}

/// The prefix that marks a serial number as part of a *series*. A certificate that a node issues
/// for itself forms a series with its renewals: their serial numbers all begin with this prefix,
/// followed by the same random bytes. A series is revoked as a whole, because open connections may
/// still use its earlier certificates.
const SERIES_MARK: &[u8] = b"QREN";
const SERIES_BYTES: usize = 12;
const SERIAL_BYTES: usize = 20;

fn series_of(serial: &[u8]) -> Option<&[u8]> {
    (serial.len() == SERIAL_BYTES && serial.starts_with(SERIES_MARK))
        .then(|| &serial[..SERIES_BYTES])
}

/// The key under which a certificate is looked up in the set of revoked certificates. The key
/// consists of the issuer and the serial number. If the certificate belongs to a series (see
/// `SERIES_MARK`), only the leading bytes of the serial number are used, because they stay the same
/// across renewals.
fn scope((issuer, serial): CertificateId) -> CertificateId {
    (issuer, series_of(&serial).unwrap_or(&serial).to_vec())
}

/// Generates a serial number for a new certificate. If the certificate renews `renewed`, and
/// `renewed` belongs to a series (see `SERIES_MARK`), both serial numbers start with the same
/// bytes. Both certificates can then be revoked together. Otherwise the serial number starts a new
/// series.
pub fn next_serial(renewed: Option<&CertificateDer<'_>>) -> Vec<u8> {
    let parsed = renewed.and_then(|der| X509Certificate::from_der(der).ok());
    let previous = parsed.map(|(_, parsed)| id_of(&parsed).1).unwrap_or_default();
    let mut serial = series_of(&previous).unwrap_or(SERIES_MARK).to_vec();
    serial.resize_with(SERIAL_BYTES, rand::random);
    serial
}

fn unusable(file: &Path, reason: impl std::fmt::Display) -> Exit {
    Exit::new(Code::Usage, format!("{} cannot be used: {reason}", file.display()))
}

/// Reads the certificate revocation list in `folder`. Returns no entries if the folder has no such
/// list.
fn read(folder: &Path) -> Result<Vec<(CertificateId, RevokedCertParams)>, Exit> {
    let file = folder.join(LIST_FILE);
    let pem = match std::fs::read(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|error| from_io(&file, "read", &error))?,
    };
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&pem).collect();
    let lists = lists.map_err(|error| unusable(&file, error))?;
    if lists.is_empty() {
        return Err(unusable(&file, "it contains no revocation list in PEM format"));
    }
    let mut entries = Vec::new();
    for der in &lists {
        let (_, list) =
            CertificateRevocationList::from_der(der).map_err(|error| unusable(&file, error))?;
        for revoked in list.iter_revoked_certificates() {
            let id = (list.issuer().as_raw().to_vec(), revoked.serial().to_bytes_be());
            let revocation_time = revoked.revocation_date.to_datetime();
            let entry = RevokedCertParams { revocation_time, ..revoked_now(&id) };
            entries.push((id, entry));
        }
    }
    Ok(entries)
}

fn revoked_now((_, serial): &CertificateId) -> RevokedCertParams {
    RevokedCertParams {
        serial_number: SerialNumber::from_slice(serial),
        revocation_time: date_time_ymd(1970, 1, 1) + now(),
        reason_code: None,
        invalidity_date: None,
    }
}

fn id_in(file: &Path, kind: Kind) -> Result<CertificateId, Exit> {
    let chain = read_chain(file).map_err(|error| unusable(file, error))?;
    let (_, parsed) =
        X509Certificate::from_der(&chain[0]).map_err(|error| unusable(file, error))?;
    match parsed.extended_key_usage() {
        Ok(Some(usage))
            if usage.value.client_auth && usage.value.server_auth == (kind == Kind::Node) =>
        {
            Ok(id_of(&parsed))
        }
        _ => Err(unusable(file, format!("it is not a {} certificate", kind.name()))),
    }
}

/// Revokes a certificate: adds it to the revocation list of the CA in `directory`, and copies the
/// new list into each node's folder under `directory`.
pub fn revoke(directory: &Path, certificate: &Path, wanted: Kind) -> Result<(), Exit> {
    let (authority, issued) = (Authority::read(directory)?, files::all(directory)?);
    let id = id_in(certificate, wanted)?;
    let mut entries = read(directory)?;
    if entries.iter().all(|(known, _)| *known != id) {
        entries.push((id.clone(), revoked_now(&id)));
    }
    let list = authority.sign_revocations(entries.into_iter().map(|(_, entry)| entry).collect())?;
    write_private(&directory.join(LIST_FILE), list.as_bytes())?;
    for files::CertificateInfo { file, kind, .. } in issued {
        if kind == Kind::Node {
            copy_list(directory, file.parent().unwrap_or(directory))?;
        }
        if kind == wanted && id_in(&file, kind).is_ok_and(|found| found == id) {
            // Rename the revoked certificate, so that `rotate` does not renew it and
            // `create-client` or `create-node` can create a replacement.
            std::fs::rename(&file, file.with_extension("revoked"))
                .map_err(|error| from_io(&file, "rename", &error))?;
        }
    }
    Ok(())
}

/// Copies the CA's certificate revocation list, if there is one, into a node's folder.
pub fn copy_list(directory: &Path, folder: &Path) -> Result<(), Exit> {
    let file = directory.join(LIST_FILE);
    match std::fs::read(&file) {
        Ok(list) => write_private(&folder.join(LIST_FILE), &list),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(from_io(&file, "read", &error)),
    }
}

/// The revoked certificates of one or more lists.
#[derive(Clone, Debug, Default)]
pub struct Revoked {
    ids: Arc<HashSet<CertificateId>>,
}

impl Revoked {
    pub fn read<'a>(folders: impl IntoIterator<Item = &'a Path>) -> Result<Revoked, Exit> {
        let mut ids = HashSet::new();
        for folder in folders {
            ids.extend(read(folder)?.into_iter().map(|(id, _)| scope(id)));
        }
        Ok(Revoked { ids: Arc::new(ids) })
    }

    /// Adds entries in the form of [`Revoked::entries`].
    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = CertificateId>) {
        Arc::make_mut(&mut self.ids).extend(entries);
    }

    /// The issuer and the serial number of each entry, in no order.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.ids.iter().map(|(issuer, serial)| (&issuer[..], &serial[..]))
    }

    /// Whether `certificate` is revoked. A certificate that cannot be parsed counts as revoked,
    /// unless the revocation lists are empty.
    pub fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        !self.ids.is_empty()
            && X509Certificate::from_der(certificate)
                .map_or(true, |(_, parsed)| self.ids.contains(&scope(id_of(&parsed))))
    }

    /// Wraps `inner` in a verifier that also rejects the revoked certificates.
    pub fn enforce(self, inner: Arc<dyn ClientCertVerifier>) -> Arc<dyn ClientCertVerifier> {
        Arc::new(RevocationCheck { inner, revoked: self })
    }
}

#[derive(Debug)]
struct RevocationCheck {
    inner: Arc<dyn ClientCertVerifier>,
    revoked: Revoked,
}

impl ClientCertVerifier for RevocationCheck {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        if std::iter::once(end_entity).chain(intermediates).any(|one| self.revoked.contains(one)) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(verified)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
