//! Matches a host against the names in a certificate, by libpq's rules.

use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// The common name counts only if no alternative name is of the host's kind: a DNS name or an
/// address.
pub(super) fn is_named(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let Ok(alternatives) = certificate.subject_alternative_name() else { return false };
    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let mut has_own_kind = false;
    for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
        let (is_match, is_address) = match name {
            GeneralName::DNSName(pattern) if pattern.contains('\0') => return false,
            GeneralName::DNSName(pattern) => (matches(pattern, host), false),
            GeneralName::IPAddress(octets) if ![4, 16].contains(&octets.len()) => return false,
            GeneralName::IPAddress(octets) => (address.as_deref() == Some(*octets), true),
            GeneralName::Invalid(..) => return false,
            _ => continue,
        };
        if is_match {
            return true;
        }
        has_own_kind |= is_address == address.is_some();
    }
    let common = certificate.subject().iter_common_name().next();
    !has_own_kind && common.is_some_and(|name| name.as_str().is_ok_and(|name| matches(name, host)))
}

/// A leading `*.` in the pattern stands for one label.
fn matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && !domain.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
}
