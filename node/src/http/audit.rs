//! Records operators' commands in the audit log.
//!
//! A command is never refused for lack of its line, because it may be the one that ends an outage.

use audit::{Actor, Class, Event, Log};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

/// The size limit that the routes have for a request's body.
const MAXIMUM_BODY_BYTES: usize = 2 << 20;
const MAXIMUM_DETAIL_CHARACTERS: usize = 2_000;
/// The fields whose names contain one of these words are not logged.
const SECRET_WORDS: [&str; 5] = ["key", "password", "secret", "token", "command"];

pub fn record_refusal(log: &Log, actor: &Actor, path: &str) {
    let event = Event::new(Class::Operator, "REFUSED");
    log.record_refusal(&Event { actor: Some(actor), detail: Some(path), ..event });
}

/// Records a command and runs it. A failure gets a second line.
pub async fn run_recorded(log: &Log, actor: &Actor, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let event = Event { actor: Some(actor), ..Event::new(Class::Operator, &path) };
    let (parts, body) = request.into_parts();
    let Ok(body) = to_bytes(body, MAXIMUM_BODY_BYTES).await else {
        return StatusCode::PAYLOAD_TOO_LARGE.into_response();
    };
    log.record(&Event { detail: arguments(&body).as_deref(), ..event });
    let response = next.run(Request::from_parts(parts, Body::from(body))).await;
    if !response.status().is_success() {
        let detail = format!("{path}: {}", response.status());
        log.record(&Event { command: "FAILED", detail: Some(&detail), ..event });
    }
    response
}

/// A command's arguments without those that may be secret.
fn arguments(body: &[u8]) -> Option<String> {
    let mut value: Value = serde_json::from_slice(body).ok()?;
    hide_secrets(&mut value, false);
    Some(value.to_string().chars().take(MAXIMUM_DETAIL_CHARACTERS).collect())
}

fn hide_secrets(value: &mut Value, is_secret: bool) {
    match value {
        // A URL can have credentials before its host or in its query.
        Value::String(text) if is_secret || text.contains("://") && text.contains(['@', '?']) => {
            "?".clone_into(text);
        }
        Value::Array(items) => items.iter_mut().for_each(|item| hide_secrets(item, is_secret)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let name = name.to_ascii_lowercase();
                hide_secrets(field, is_secret || SECRET_WORDS.iter().any(|one| name.contains(one)));
            }
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audited_command_arguments_omit_keys_and_credentials() {
        let body =
            br#"{"a":{"node":3,"archive":"s3://b/p","key":{"x":["hush"]},"u":"s3://u:hush@b"}}"#;
        let shown: Value = serde_json::from_str(&arguments(body).unwrap()).unwrap();
        let expected = r#"{"a":{"node":3,"archive":"s3://b/p","key":{"x":["?"]},"u":"?"}}"#;
        assert_eq!(shown, serde_json::from_str::<Value>(expected).unwrap());
    }
}
