//! Authenticates a client: applies the `pg_hba.conf` rules, and runs SCRAM-SHA-256 or
//! SCRAM-SHA-256-PLUS (RFC 5802, RFC 7677, RFC 5929 `tls-server-end-point`).
//!
//! The server computes three HMACs from the stored verifier, which takes microseconds and needs no
//! separate thread. An unknown role, a role without a password and an expired password all go
//! through the normal SCRAM exchange, against a mock verifier that no password matches. The mock
//! verifier's salt is the same on every attempt for a user name, so a client cannot tell these
//! cases from a wrong password.

use bytes::BytesMut;
use hmac::{Hmac, KeyInit, Mac};
use pgwire::api::auth::sasl::scram::{ScramSecret, ScramServerAuth};
use pgwire::error::PgWireError;
use session::verifier::{DEFAULT_ITERATIONS, ScramVerifier};
use session::{ByteStream, RoleCredentials};
use sha2::Sha256;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::{SqlError, sqlstate};

use crate::config::MAXIMUM_SASL_BYTES;
use crate::error::{ConnectionError, fatal, violation};
use crate::hba::{AuthMethod, ClientCertificate, HbaRules, LoginAttempt, Rule};
use crate::messages;
use crate::negotiation::{TlsInfo, read_body};

const PLAIN: &str = "SCRAM-SHA-256";
const PLUS: &str = "SCRAM-SHA-256-PLUS";
const SALT_BYTES: usize = 16;

/// A verifier that matches no password. It is deterministic for each user name and
/// indistinguishable from a real one.
pub fn mock_verifier(secret: &[u8; 32], user: &str) -> ScramVerifier {
    let derive = |purpose: &[u8]| -> [u8; 32] {
        let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any size");
        mac.update(purpose);
        mac.update(user.as_bytes());
        mac.finalize().into_bytes().into()
    };
    ScramVerifier {
        iterations: DEFAULT_ITERATIONS,
        salt: derive(b"salt")[..SALT_BYTES].to_vec(),
        stored_key: derive(b"stored"),
        server_key: derive(b"server"),
    }
}

/// Returns the role's verifier if it has a valid one, and otherwise `mock`. `now` is in
/// microseconds since 2000-01-01 UTC.
pub fn effective_verifier(
    role: Option<&RoleCredentials>,
    mock: ScramVerifier,
    now: i64,
) -> ScramVerifier {
    role.filter(|role| role.valid_until.is_none_or(|until| now < until))
        .and_then(|role| role.verifier.as_deref())
        .and_then(ScramVerifier::parse)
        .unwrap_or(mock)
}

/// Finds the matching rule, checks the client certificate if the rule requires one, and returns the
/// rule with its method.
pub fn check_rules<'a>(
    rules: &'a HbaRules,
    attempt: LoginAttempt<'_>,
    encryption: &TlsInfo,
) -> Result<(AuthMethod, &'a Rule), SqlError> {
    let refused = |message: String| fatal(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message);
    let shown = || {
        let LoginAttempt { address, database, user, .. } = attempt;
        let address = address.to_canonical();
        format!("host \"{address}\", user \"{user}\", database \"{database}\", SSL encryption")
    };
    let Some((method, rule)) = rules.find_match(attempt) else {
        return Err(refused(format!("no pg_hba.conf entry for {}", shown())));
    };
    // The map of a token rule is for the token.
    let map = rule.map.as_deref().filter(|_| method == AuthMethod::Cert);
    match (rule.client_certificate, &encryption.client) {
        (ClientCertificate::NotRequired, _) | (ClientCertificate::VerifyCa, Some(_)) => {}
        (ClientCertificate::VerifyFull, Some(Some(name)))
            if rules.may_log_in(map, name, attempt) => {}
        (_, None) => {
            return Err(refused("connection requires a valid client certificate".to_owned()));
        }
        (ClientCertificate::VerifyFull, Some(_)) => {
            let user = attempt.user;
            return Err(refused(format!("certificate authentication failed for user \"{user}\"")));
        }
    }
    match method {
        AuthMethod::Reject => {
            Err(refused(format!("pg_hba.conf rejects connection for {}", shown())))
        }
        _ => Ok((method, rule)),
    }
}

pub fn password_failed(user: &str) -> SqlError {
    fatal(sqlstate::INVALID_PASSWORD, format!("password authentication failed for user \"{user}\""))
}

/// The server side of SCRAM. It offers channel binding if the certificate's signature allows it.
///
/// Clients hash the certificate with the hash function of its signature. pgwire knows that function
/// only for the algorithms in `BINDABLE`, and takes SHA-256 for any other. Under RSA-PSS with
/// SHA-384 or under Ed25519, libpq's default `channel_binding=prefer` would then fail every login.
pub fn scram_server(certificate_pem: &[u8]) -> ScramServerAuth {
    use x509_parser::oid_registry as oid;
    const BINDABLE: [oid::Oid<'static>; 7] = [
        oid::OID_PKCS1_SHA1WITHRSA,
        oid::OID_PKCS1_SHA256WITHRSA,
        oid::OID_PKCS1_SHA384WITHRSA,
        oid::OID_PKCS1_SHA512WITHRSA,
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ECDSA_WITH_SHA512,
    ];
    let blocks = x509_parser::pem::Pem::iter_from_buffer(certificate_pem);
    let first = blocks.map_while(Result::ok).find(|block| block.label == "CERTIFICATE");
    let is_bindable = first.is_some_and(|block| {
        block.parse_x509().is_ok_and(|own| BINDABLE.contains(&own.signature_algorithm.algorithm))
    });
    let mut scram = ScramServerAuth::new();
    if !is_bindable || scram.configure_certificate(certificate_pem).is_err() {
        tracing::warn!("the certificate's signature algorithm does not support channel binding");
    }
    scram
}

/// Runs the SCRAM exchange. On success, the server's final SASL message is left unsent in `output`.
pub async fn exchange(
    stream: &mut dyn ByteStream,
    server: &ScramServerAuth,
    verifier: ScramVerifier,
    user: &str,
    output: &mut BytesMut,
) -> Result<(), ConnectionError> {
    let binding = server.supports_channel_binding();
    let mechanisms: &[&str] = if binding { &[PLUS, PLAIN] } else { &[PLAIN] };
    messages::sasl_mechanisms(output, mechanisms);
    send(stream, output).await?;
    let first = read_sasl(stream).await?;
    let (mechanism, data) = initial_response(&first)?;
    let plus = match mechanism {
        PLUS if binding => true,
        PLAIN => false,
        _ => {
            return Err(
                violation("client selected an invalid SASL authentication mechanism").into()
            );
        }
    };
    let data = match data {
        Some(data) => data.to_vec(),
        None => {
            messages::sasl_continue(output, "");
            send(stream, output).await?;
            read_sasl(stream).await?
        }
    };
    check_binding_flag(&data, plus, binding)?;
    let secret = ScramSecret::Verifier {
        iterations: usize::try_from(verifier.iterations).unwrap_or(usize::MAX),
        salt: verifier.salt,
        stored_key: verifier.stored_key.to_vec(),
        server_key: verifier.server_key.to_vec(),
    };
    let (challenge, waiting) = server
        .on_client_first_message_with_secret(&data, secret)
        .map_err(|error| to_sql_error(&error, user))?;
    messages::sasl_continue(output, &challenge);
    send(stream, output).await?;
    let proof = read_sasl(stream).await?;
    let last =
        waiting.on_client_final_message(&proof).map_err(|error| to_sql_error(&error, user))?;
    messages::sasl_final(output, &last);
    Ok(())
}

pub async fn send(
    stream: &mut dyn ByteStream,
    output: &mut BytesMut,
) -> Result<(), ConnectionError> {
    stream.write_all(output).await?;
    output.clear();
    Ok(stream.flush().await?)
}

/// Reads the next message, which must be a SASL response of at most `MAXIMUM_SASL_BYTES`.
async fn read_sasl(stream: &mut dyn ByteStream) -> Result<Vec<u8>, ConnectionError> {
    let length = read_length(stream, MAXIMUM_SASL_BYTES).await?;
    read_body(stream, length).await
}

/// Reads the header of a password or SASL message, and returns the length of its body.
pub async fn read_length(
    stream: &mut dyn ByteStream,
    maximum: usize,
) -> Result<usize, ConnectionError> {
    let mut header = [0u8; 5];
    stream.read_exact(&mut header).await?;
    let [kind, length @ ..] = header;
    if kind != b'p' {
        return Err(violation(format!("expected SASL response, got message type {kind}")).into());
    }
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(0);
    if !(4..=maximum).contains(&length) {
        return Err(violation("invalid message length").into());
    }
    Ok(length - 4)
}

/// Parses a SASLInitialResponse into the mechanism and the optional client-first message.
pub fn initial_response(body: &[u8]) -> Result<(&str, Option<&[u8]>), SqlError> {
    let malformed = || violation("invalid SASL initial response");
    let end = body.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
    let mechanism = std::str::from_utf8(&body[..end]).map_err(|_| malformed())?;
    let (length, data) = body[end + 1..].split_first_chunk::<4>().ok_or_else(malformed)?;
    match i32::from_be_bytes(*length) {
        -1 if data.is_empty() => Ok((mechanism, None)),
        length if usize::try_from(length).is_ok_and(|length| length == data.len()) => {
            Ok((mechanism, Some(data)))
        }
        _ => Err(malformed()),
    }
}

/// Checks that the client's channel binding flag matches the SASL mechanism that it chose. A
/// mismatch may mean that an attacker removed SCRAM-SHA-256-PLUS from the mechanisms that the
/// server offered.
fn check_binding_flag(data: &[u8], plus: bool, offered: bool) -> Result<(), SqlError> {
    match (data.first(), plus) {
        (Some(b'p'), true) | (Some(b'n'), false) => Ok(()),
        (Some(b'y'), false) if !offered => Ok(()),
        (Some(b'y'), _) => Err(fatal(
            sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
            "SCRAM channel binding negotiation error",
        )
        .detail(
            "The client supports SCRAM channel binding but thinks the server does not. However, \
             this server does support channel binding.",
        )),
        (Some(b'p'), false) => Err(violation("malformed SCRAM message").detail(
            "The client selected SCRAM-SHA-256 without channel binding, but the SCRAM message \
             includes channel binding data.",
        )),
        (_, true) => Err(violation("malformed SCRAM message").detail(
            "The client selected SCRAM-SHA-256-PLUS, but the SCRAM message does not include \
             channel binding data.",
        )),
        _ => Err(violation("malformed SCRAM message")),
    }
}

fn to_sql_error(error: &PgWireError, user: &str) -> SqlError {
    match error {
        PgWireError::InvalidPassword(_) => password_failed(user),
        PgWireError::InvalidScramMessage(why) if why.starts_with("Channel binding mismatch") => {
            fatal(
                sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
                "SCRAM channel binding check failed",
            )
        }
        _ => violation("malformed SCRAM message"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mock_scram_verifier_is_deterministic_per_user() {
        let secret = [1; 32];
        assert_eq!(mock_verifier(&secret, "a"), mock_verifier(&secret, "a"));
        assert_ne!(mock_verifier(&secret, "a").salt, mock_verifier(&secret, "b").salt);
        assert_ne!(mock_verifier(&secret, "a").salt, mock_verifier(&[2; 32], "a").salt);
        assert!(ScramVerifier::parse(&mock_verifier(&secret, "a").encode()).is_some());
    }

    #[test]
    fn expired_or_missing_password_uses_mock_verifier() {
        let mock = mock_verifier(&[1; 32], "a");
        let real = mock_verifier(&[9; 32], "a");
        let mut role = RoleCredentials {
            oid: 1,
            login: true,
            superuser: false,
            verifier: Some(real.encode()),
            valid_until: Some(100),
            connection_limit: -1,
            member_of: Vec::new(),
        };
        assert_eq!(effective_verifier(Some(&role), mock.clone(), 99), real);
        assert_eq!(effective_verifier(Some(&role), mock.clone(), 100), mock);
        role.valid_until = None;
        role.verifier = Some("md5".to_owned());
        assert_eq!(effective_verifier(Some(&role), mock.clone(), 0), mock);
        assert_eq!(effective_verifier(None, mock.clone(), 0), mock);
    }

    #[test]
    fn sasl_initial_response_is_decoded_strictly() {
        assert_eq!(initial_response(b"X\0\0\0\0\x01y").expect("good"), ("X", Some(&b"y"[..])));
        assert_eq!(initial_response(b"X\0\xff\xff\xff\xff").expect("good"), ("X", None));
        for bad in
            [&b"X"[..], b"X\0\0\0", b"X\0\0\0\0\x02y", b"X\0\x7f\xff\xff\xffy", b"\xff\0\0\0\0\0"]
        {
            assert_eq!(initial_response(bad).expect_err("bad").sqlstate(), "08P01");
        }
    }
}
