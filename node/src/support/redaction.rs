//! Removes credentials and quoted values from text for a support bundle.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

pub const HIDDEN: &str = "<hidden>";

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a valid pattern")
}

/// Hides the user, the password and the query of each URL.
pub fn without_credentials(text: &str) -> String {
    static USER: LazyLock<Regex> = LazyLock::new(|| pattern(r"://\S*@"));
    static QUERY: LazyLock<Regex> = LazyLock::new(|| pattern(r"(://[^\s?]*\?)\S*"));
    let text = USER.replace_all(text, format!("://{HIDDEN}@"));
    QUERY.replace_all(&text, format!("${{1}}{HIDDEN}")).into_owned()
}

/// Applies [`without_credentials`] to each string of a document.
pub fn remove_credentials(value: &mut Value) {
    match value {
        Value::String(text) => *text = without_credentials(text),
        Value::Array(items) => items.iter_mut().for_each(remove_credentials),
        Value::Object(fields) => fields.values_mut().for_each(remove_credentials),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Also hides the two forms in which an error of a lower layer can show a key or its input: in double
/// quotes, and as a list of bytes. A value can itself have quotes, so everything from the first to the
/// last goes.
pub fn without_values(text: &str) -> String {
    static QUOTED: LazyLock<Regex> = LazyLock::new(|| pattern(r#"(?s)".*"|".*"#));
    // A key begins with the ids of its table and index, so it has more than seven bytes.
    static BYTES: LazyLock<Regex> = LazyLock::new(|| pattern(r"\[(\d{1,3}, ){7,}\d{1,3}\]"));
    without_credentials(&BYTES.replace_all(&QUOTED.replace_all(text, HIDDEN), HIDDEN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_hides_credentials_quoted_text_and_bytes() {
        for (text, expected) in [
            ("at postgres://u:a/b@c?@db/x now", "at postgres://<hidden>@db/x now"),
            ("s3://b/p?key=1 or https://h/?sig=2", "s3://b/p?<hidden> or https://h/?<hidden>"),
            (r#"Conflict { key: b"a\"b", at: 3 }"#, "Conflict { key: b<hidden>, at: 3 }"),
            ("cut \"off\nhere", "cut <hidden>"),
            ("key [0, 0, 0, 9, 0, 0, 0, 1, 97] on [1, 2, 3]", "key <hidden> on [1, 2, 3]"),
            ("this node's disk at http://db1:1/a", "this node's disk at http://db1:1/a"),
        ] {
            assert_eq!(without_values(text), expected);
        }
    }
}
