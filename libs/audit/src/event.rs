//! The fields of an audit line, and their JSON form.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::Class;

/// Characters that JSON allows in a string, but that some readers take for the end of a line.
const LINE_BREAKS: [(char, &str); 3] =
    [('\u{85}', "\\u0085"), ('\u{2028}', "\\u2028"), ('\u{2029}', "\\u2029")];

/// Who acted. A refused login has only the fields that were known by then.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Actor {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i32>,
    /// The role that logged in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The value of `system_user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

/// An object that a statement used or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Object {
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub name: String,
    pub access: &'static str,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Event<'a> {
    pub class: Class,
    pub command: &'a str,
    #[serde(flatten)]
    pub actor: Option<&'a Actor>,
    /// The role whose privileges applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<&'a str>,
    /// Equal in the lines of one transaction of a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<i64>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub objects: &'a [Object],
    /// The statement without its constants and comments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<&'a str>,
    /// The action was caused by a function, a trigger or a foreign key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub nested: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
}

/// An event as a JSON object without line breaks. The log adds the time and the sequence number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Line(String);

impl<'a> Event<'a> {
    pub fn new(class: Class, command: &'a str) -> Event<'a> {
        Event {
            class,
            command,
            actor: None,
            role: None,
            transaction: None,
            objects: &[],
            statement: None,
            nested: false,
            sqlstate: None,
            detail: None,
            lost: None,
        }
    }

    pub fn line(&self) -> Line {
        let mut bytes = Vec::with_capacity(512 + self.statement.map_or(0, str::len));
        serde_json::to_writer(&mut bytes, self).expect("plain data");
        let mut text = String::from_utf8(bytes).expect("JSON is UTF-8");
        if !text.is_ascii() {
            for (letter, escape) in LINE_BREAKS {
                text = text.replace(letter, escape);
            }
        }
        Line(text)
    }
}

impl Line {
    /// The text after the opening brace.
    pub(crate) fn fields(&self) -> &str {
        self.0.strip_prefix('{').unwrap_or("}")
    }
}
