//! Derives the SCRAM-SHA-256 verifiers under which passwords are stored.

use pgwire::api::auth::sasl::scram::{ScramSecret, gen_salted_password};
use session::verifier::{DEFAULT_ITERATIONS, MAXIMUM_ITERATIONS, ScramVerifier};
use types::{SqlError, SqlResult, sqlstate};

const SALT_BYTES: usize = 16;
/// The longest password, in bytes.
const MAXIMUM_PASSWORD_BYTES: usize = 1_024;

/// As [`verifier_with`], with the default number of iterations.
pub fn verifier(password: &str) -> SqlResult<String> {
    verifier_with(password, DEFAULT_ITERATIONS.into())
}

/// Rejects a password that is given as an MD5 hash, because login cannot check such a hash.
/// Treating the hash as the plain password would lock the role out.
fn refuse_unusable_hash(password: &str) -> SqlResult<()> {
    let is_digest = |hex: &str| {
        hex.len() == 32 && hex.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
    };
    if password.strip_prefix("md5").is_some_and(is_digest) {
        let message = "MD5-encrypted passwords are not supported";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint("Specify the password in plain text or as a SCRAM-SHA-256 verifier."));
    }
    Ok(())
}

/// Computes the SCRAM-SHA-256 verifier of a password, in PostgreSQL's format. If `password` is
/// already a verifier, it is returned unchanged. The computation is deliberately slow, so call this
/// only where blocking is allowed.
pub fn verifier_with(password: &str, iterations: i64) -> SqlResult<String> {
    if ScramVerifier::parse(password).is_some() {
        return Ok(password.to_owned());
    }
    refuse_unusable_hash(password)?;
    let allowed = u32::try_from(iterations).ok().filter(|n| (1..=MAXIMUM_ITERATIONS).contains(n));
    let iterations = allowed.ok_or_else(|| {
        let message = format!("scram_iterations must be between 1 and {MAXIMUM_ITERATIONS}");
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })? as usize;
    if password.is_empty() || password.len() > MAXIMUM_PASSWORD_BYTES {
        return Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            "a password must have 1 to 1024 bytes",
        ));
    }
    let salt: [u8; SALT_BYTES] = rand::random();
    let salted = gen_salted_password(password, &salt, iterations)
        .map_err(|error| SqlError::new(sqlstate::INTERNAL_ERROR, error.to_string()))?;
    let secret = ScramSecret::verifier_from_salted_password(salt.to_vec(), salted, iterations);
    let ScramSecret::Verifier { salt, iterations, stored_key, server_key } = secret else {
        return Err(SqlError::new(sqlstate::INTERNAL_ERROR, "could not derive a SCRAM verifier"));
    };
    let key = |bytes: Vec<u8>| {
        <[u8; 32]>::try_from(bytes)
            .map_err(|_| SqlError::new(sqlstate::INTERNAL_ERROR, "SCRAM key has the wrong length"))
    };
    let verifier = ScramVerifier {
        iterations: u32::try_from(iterations).unwrap_or(u32::MAX),
        salt,
        stored_key: key(stored_key)?,
        server_key: key(server_key)?,
    };
    Ok(verifier.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A password that is already a verifier is stored unchanged.
    #[test]
    fn password_is_stored_as_a_salted_scram_verifier() {
        let stored = verifier("s3cret").expect("valid password");
        assert!(ScramVerifier::parse(&stored).is_some() && !stored.contains("s3cret"));
        assert_eq!(verifier(&stored).expect("kept"), stored);
        assert_ne!(verifier("s3cret").expect("valid"), stored, "salts are random");
        assert!(ScramVerifier::parse("SCRAM-SHA-256$1:a$b:c").is_none());
    }
}
