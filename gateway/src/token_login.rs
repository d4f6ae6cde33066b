//! Receives a client's token: as a password, or by SASL OAUTHBEARER (RFC 7628) as in PostgreSQL 18.
//!
//! The client gets the same error whatever is wrong with its token. Only the logs have the reason.

use bytes::BytesMut;
use session::ByteStream;
use tokens::{MAXIMUM_TOKEN_BYTES, Refusal, Verifier};
use tokio::io::AsyncReadExt;
use types::{SqlError, sqlstate};

use crate::authentication::{initial_response, read_length, send};
use crate::config::MAXIMUM_SASL_BYTES;
use crate::error::{ConnectionError, fatal, violation};
use crate::hba::{HbaRules, LoginAttempt, TokenRule};
use crate::messages;
use crate::negotiation::read_body;

const MECHANISM: &str = "OAUTHBEARER";
const SEPARATOR: u8 = 1;
/// A longer message than a token can need is read and discarded up to this size, so that its sender
/// receives the error.
const MAXIMUM_DISCARDED_BYTES: usize = 16 << 20;

/// The subject of an accepted token, or the reason for its refusal.
pub type Verdict = Result<String, String>;

pub struct TokenLogin<'a> {
    pub verifier: Option<&'a Verifier>,
    pub rules: &'a HbaRules,
    pub rule: &'a TokenRule,
    pub map: Option<&'a str>,
    pub attempt: LoginAttempt<'a>,
}

pub fn password_token_failed(user: &str) -> SqlError {
    fatal(sqlstate::INVALID_PASSWORD, format!("token authentication failed for user \"{user}\""))
}

pub fn bearer_failed(user: &str) -> SqlError {
    let message = format!("OAuth bearer authentication failed for user \"{user}\"");
    fatal(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message)
}

impl TokenLogin<'_> {
    pub async fn by_password(
        &self,
        stream: &mut dyn ByteStream,
        output: &mut BytesMut,
    ) -> Result<Verdict, ConnectionError> {
        messages::cleartext_password(output);
        send(stream, output).await?;
        let Some(body) = read_response(stream).await? else { return Ok(too_long()) };
        let token = body.strip_suffix(&[0]).ok_or_else(|| violation("invalid password packet"))?;
        Ok(self.verify(token).await)
    }

    pub async fn by_sasl(
        &self,
        stream: &mut dyn ByteStream,
        output: &mut BytesMut,
    ) -> Result<Verdict, ConnectionError> {
        messages::sasl_mechanisms(output, &[MECHANISM]);
        send(stream, output).await?;
        let verdict = match read_initial_response(stream, output).await? {
            None => too_long(),
            Some(response) => match bearer_token(&response)? {
                None => Err("the client asked where to get a token".to_owned()),
                Some(token) => self.verify(token).await,
            },
        };
        if verdict.is_err() {
            let policy = &self.rule.policy;
            let challenge = serde_json::json!({
                "status": "invalid_token",
                "openid-configuration": policy.discovery_address(),
                "scope": policy.scope,
            });
            messages::sasl_continue(output, &challenge.to_string());
            // The client only acknowledges the challenge. One that leaves instead is refused too.
            if send(stream, output).await.is_ok() {
                drop(read_response(stream).await);
            }
        }
        Ok(verdict)
    }

    async fn verify(&self, token: &[u8]) -> Verdict {
        let verifier = self.verifier.ok_or("the gateway has no token verifier")?;
        let identity = verifier.verify(&self.rule.policy, token).await;
        let identity = identity.map_err(|refusal| refusal.to_string())?;
        let may_log_in = |name: &String| self.rules.may_log_in(self.map, name, self.attempt);
        match identity.names.iter().any(may_log_in) {
            true => Ok(identity.subject),
            false => Err(format!("\"{}\" may not log in as this role", identity.subject)),
        }
    }
}

fn too_long() -> Verdict {
    Err(Refusal::TooLong.to_string())
}

/// The body of the next message; `None` if it is too long to hold an acceptable token.
async fn read_response(stream: &mut dyn ByteStream) -> Result<Option<Vec<u8>>, ConnectionError> {
    let length = read_length(stream, usize::MAX).await?;
    if length <= MAXIMUM_TOKEN_BYTES + MAXIMUM_SASL_BYTES {
        return read_body(stream, length).await.map(Some);
    }
    let mut body = stream.take(length.min(MAXIMUM_DISCARDED_BYTES) as u64);
    tokio::io::copy(&mut body, &mut tokio::io::sink()).await?;
    Ok(None)
}

async fn read_initial_response(
    stream: &mut dyn ByteStream,
    output: &mut BytesMut,
) -> Result<Option<Vec<u8>>, ConnectionError> {
    let Some(first) = read_response(stream).await? else { return Ok(None) };
    match initial_response(&first)? {
        (MECHANISM, Some(data)) => Ok(Some(data.to_vec())),
        (MECHANISM, None) => {
            messages::sasl_continue(output, "");
            send(stream, output).await?;
            read_response(stream).await
        }
        _ => Err(violation("client selected an invalid SASL authentication mechanism").into()),
    }
}

/// The token of an initial response. `None` if its `auth` value is empty, which asks for discovery.
fn bearer_token(response: &[u8]) -> Result<Option<&[u8]>, SqlError> {
    let malformed = || violation("malformed OAUTHBEARER message");
    // The header has neither channel binding nor an authorization identity.
    let pairs = response.strip_prefix(b"n,,\x01").or_else(|| response.strip_prefix(b"y,,\x01"));
    let pairs =
        pairs.and_then(|pairs| pairs.strip_suffix(&[SEPARATOR; 2])).ok_or_else(malformed)?;
    let pairs = pairs.split(|byte| *byte == SEPARATOR);
    let mut values = pairs.filter_map(|pair| pair.strip_prefix(b"auth="));
    let (Some(value), None) = (values.next(), values.next()) else { return Err(malformed()) };
    match value.split_at_checked("Bearer ".len()) {
        _ if value.is_empty() => Ok(None),
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"Bearer ") => {
            Ok(Some(token.trim_ascii_start()))
        }
        Some(_) | None => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oauth_initial_response_is_decoded_strictly() {
        let token = |text: &str| {
            let response = text.replace('|', "\x01");
            let token = bearer_token(response.as_bytes()).map_err(drop)?;
            Ok(token.map(|token| String::from_utf8_lossy(token).into_owned()))
        };
        assert_eq!(token("n,,|auth=Bearer a.b.c||"), Ok(Some("a.b.c".to_owned())));
        assert_eq!(token("y,,|host=h|auth=bearer  t|port=1||"), Ok(Some("t".to_owned())));
        assert_eq!(token("n,,|auth=||"), Ok(None));
        for bad in [
            "",
            "n,,||",
            "n,,|auth=Bearer t|",
            "n,a=admin,|auth=Bearer t||",
            "p=tls-server-end-point,,|auth=Bearer t||",
            "n,,|auth=Basic abcdef||",
            "n,,|auth=Bearer t|auth=Bearer u||",
        ] {
            assert_eq!(token(bad), Err(()), "{bad}");
        }
    }
}
