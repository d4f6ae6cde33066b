//! Reads the error documents of S3, and describes a failed request without its secrets.
//!
//! A document can echo the access key, the signature and the session token. So only its code and
//! its message are kept. From those, the keys that the client has used are removed, and so is any
//! word that looks like a key: `object_store` does not show those that it fetches for a role.

use std::collections::VecDeque;
use std::error::Error;

use object_store::RetryError;
use parking_lot::Mutex;
use serde::Deserialize;

/// The limit on each part of a description: the request, and the store's answer.
const MAX_CHARACTERS: usize = 500;
/// Enough for the keys of several renewals.
const MAX_SECRETS: usize = 16;
/// The lengths of an access key id of AWS, and of the shortest signature.
const KEY_CHARACTERS: usize = 20;
const SIGNATURE_CHARACTERS: usize = 32;
const HIDDEN: &str = "[hidden]";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Document {
    code: String,
    message: String,
    /// The token service wraps its document in another.
    error: Option<Box<Document>>,
}

impl Document {
    /// A body that is not XML counts as a message. Malformed XML gives an empty document.
    fn parse(body: &str) -> Document {
        if !body.contains('<') {
            return Document { message: body.to_owned(), ..Document::default() };
        }
        let mut outer: Document = quick_xml::de::from_str(body).unwrap_or_default();
        outer.error.take().map_or(outer, |inner| *inner)
    }
}

/// The error and its causes.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn failed_request<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a RetryError> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// The HTTP status with which the store has refused a request.
pub fn status(error: &object_store::Error) -> Option<u16> {
    Some(failed_request(error)?.status()?.as_u16())
}

/// Whether the store has refused a request with one of these codes. The answer to a HEAD request
/// never has a code.
pub fn has_code(error: &object_store::Error, codes: &[&str]) -> bool {
    let body = failed_request(error).and_then(RetryError::body);
    body.is_some_and(|body| codes.contains(&Document::parse(body).code.trim()))
}

/// The keys and tokens that a client has used most recently. It has no `Debug`.
#[derive(Default)]
pub struct Secrets(Mutex<VecDeque<String>>);

impl Secrets {
    pub fn add(&self, secret: &str) {
        if secret.is_empty() {
            return;
        }
        let mut known = self.0.lock();
        known.retain(|other| other != secret);
        known.push_front(secret.to_owned());
        known.truncate(MAX_SECRETS);
    }

    /// Describes a failed request in one line.
    pub fn describe(&self, error: &(dyn Error + 'static)) -> String {
        let Some(request) = failed_request(error) else { return self.hide(&with_cause(error)) };
        let Some(body) = request.body() else { return self.hide(&with_cause(request)) };
        let Document { code, message, error: _ } = Document::parse(body);
        let text = request.to_string();
        let parts = [
            one_line(text.trim_suffix(body).trim_suffix(": ")),
            self.hide(&code),
            self.hide(&message),
        ];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
    }

    fn hide(&self, text: &str) -> String {
        let mut known = Vec::from(self.0.lock().clone());
        // A half-written token is a prefix of the whole one, which must be replaced first.
        known.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let text = known.iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN));
        let is_separator = |one: char| !one.is_ascii_alphanumeric() && !"+/=%".contains(one);
        let mut shown = String::new();
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            shown += if looks_like_key(word) { HIDDEN } else { word };
            shown += &piece[word.len()..];
        }
        one_line(&shown)
    }
}

/// The names of objects, headers and actions do not look like keys.
fn looks_like_key(word: &str) -> bool {
    let has = |class: fn(&u8) -> bool| word.as_bytes().iter().any(class);
    let is_name = has(u8::is_ascii_lowercase) && !has(u8::is_ascii_digit);
    let is_key = word.len() >= KEY_CHARACTERS && has(u8::is_ascii_uppercase) && !is_name;
    is_key || word.len() >= SIGNATURE_CHARACTERS && word.bytes().all(|one| one.is_ascii_hexdigit())
}

fn one_line(text: &str) -> String {
    let words = text.split(|one: char| one.is_whitespace() || one.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// The message of an error, and that of its root cause unless it is a part of the former.
pub fn with_cause(error: &(dyn Error + 'static)) -> String {
    let text = error.to_string();
    match causes(error).last().map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}
