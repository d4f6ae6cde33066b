//! The command token: the secret with which a command on the node's machine uses the HTTP routes
//! that change or reveal data.
//!
//! The token is generated at each start and stored in `running.json` in the data directory, so only
//! users who can read that directory can present it.

use axum::http::{HeaderMap, StatusCode, header};

/// Generates a random command token.
pub fn generate() -> String {
    uuid::Uuid::new_v4().simple().to_string() + &uuid::Uuid::new_v4().simple().to_string()
}

fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).fold(0, |all, (one, other)| all | (one ^ other));
    one.len() == other.len() && differences == 0
}

/// Fails unless the request's `Authorization` header has the bearer token `expected`.
pub fn check(headers: &HeaderMap, expected: &str) -> Result<(), (StatusCode, String)> {
    let value = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    let token = value.and_then(|value| value.strip_prefix(b"Bearer "));
    if token.is_some_and(|token| constant_time_eq(token, expected.as_bytes())) {
        return Ok(());
    }
    let reason =
        "a command needs a role, or the token in running.json in the node's data directory";
    Err((StatusCode::UNAUTHORIZED, reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_bearer_token_check_requires_an_exact_match() {
        let (one, other) = (generate(), generate());
        assert_eq!(one.len(), 64);
        assert!(constant_time_eq(one.as_bytes(), one.as_bytes()));
        for wrong in [&other[..], &one[..63], ""] {
            assert!(!constant_time_eq(one.as_bytes(), wrong.as_bytes()), "{wrong}");
        }
    }
}
