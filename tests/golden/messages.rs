//! Checks today's types against the messages of the previous release and of this one. See
//! `README.md`.
//!
//! Most message types are private, so the tests beside them include this file as a module.

#![allow(dead_code, reason = "a crate uses only the checks for its own encodings")]

use std::error::Error;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const RELEASED: [&str; 2] = [include_str!("messages-6.txt"), include_str!("messages-7.txt")];

pub type Checked = Result<(), Box<dyn Error>>;

/// Checks one sample, given its bytes in hexadecimal and its value as JSON.
pub type Check = fn(&str, &str) -> Checked;

/// Checks every sample of `group`. Each of them must be of one of the `kinds`, and each kind must
/// have a sample.
pub fn assert_unchanged(group: &str, kinds: &[(&str, Check)]) {
    let lines = RELEASED.iter().flat_map(|file| file.lines());
    let samples: Vec<_> =
        lines.filter_map(|line| line.strip_prefix(group)?.strip_prefix('/')).collect();
    for (kind, _) in kinds {
        assert!(samples.iter().any(|one| one.starts_with(&format!("{kind} "))), "no {kind}");
    }
    let mut changed = Vec::new();
    for sample in samples {
        let [kind, golden, value] = sample.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("not three words: {sample}")
        };
        let (_, check) = kinds.iter().find(|(known, _)| *known == kind).expect(sample);
        changed.extend(check(golden, value).err().map(|error| format!("{sample}\n  {error}")));
    }
    assert!(changed.is_empty(), "changed messages of {group}:\n{}", changed.join("\n"));
}

/// A message that is sent as JSON is read, and written again with all of its fields.
pub fn json<T: Serialize + DeserializeOwned>(_: &str, value: &str) -> Checked {
    let now = serde_json::to_string(&serde_json::from_str::<T>(value)?)?;
    let is_kept = extends(&serde_json::from_str(&now)?, &serde_json::from_str(value)?);
    if is_kept { Ok(()) } else { Err(format!("is now {now}").into()) }
}

/// Compares encoded bytes with the golden ones.
pub fn compare(bytes: &[u8], golden: &str) -> Checked {
    let now: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    if now == golden { Ok(()) } else { Err(format!("is now {now}").into()) }
}

/// Whether `now` equals `released`, apart from fields that were added.
fn extends(now: &Value, released: &Value) -> bool {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            released.iter().all(|(name, old)| now.get(name).is_some_and(|new| extends(new, old)))
        }
        (Value::Array(now), Value::Array(released)) => {
            now.len() == released.len()
                && now.iter().zip(released).all(|(new, old)| extends(new, old))
        }
        _ => now == released,
    }
}
