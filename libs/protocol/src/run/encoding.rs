//! The stored and wire formats of runs.
//!
//! A [`Run`] is encoded like a `Vec<Write>`, a [`DecidedRun`] like a `Vec<DecidedWrite>`, and a
//! [`CheckRun`] like a `Vec<Check>`. Decoding borrows each key and value from the input if the
//! format allows that, and copies it into the run's buffer.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CheckRun, DecidedRun, Run, RunBuilder};
use crate::transaction::ConflictClass;

/// The decoder reserves room for at most this many writes, because the encoded length may be wrong.
const RESERVED_WRITES_MAX: usize = 1 << 16;

/// A key or value that is encoded like `Bytes`.
struct Slice<'a>(Cow<'a, [u8]>);

impl<'a> Slice<'a> {
    fn new(bytes: &'a [u8]) -> Slice<'a> {
        Slice(Cow::Borrowed(bytes))
    }

    fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Slice<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Slice<'a>, D::Error> {
        deserializer.deserialize_byte_buf(SliceVisitor)
    }
}

struct SliceVisitor;

impl<'de> Visitor<'de> for SliceVisitor {
    type Value = Slice<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("byte array")
    }

    fn visit_borrowed_bytes<E: Error>(self, bytes: &'de [u8]) -> Result<Slice<'de>, E> {
        Ok(Slice::new(bytes))
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Slice<'de>, E> {
        Ok(Slice(Cow::Owned(bytes.to_vec())))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Slice<'de>, E> {
        self.visit_bytes(text.as_bytes())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Slice<'de>, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = sequence.next_element::<u8>()? {
            bytes.push(byte);
        }
        Ok(Slice(Cow::Owned(bytes)))
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Write")]
struct EncodedWrite<'a> {
    #[serde(borrow)]
    key: Slice<'a>,
    #[serde(borrow)]
    value: Option<Slice<'a>>,
    class: Option<ConflictClass>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "DecidedWrite")]
struct EncodedDecidedWrite<'a> {
    #[serde(borrow)]
    key: Slice<'a>,
    #[serde(borrow)]
    value: Option<Slice<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Check")]
struct EncodedCheck<'a> {
    #[serde(borrow)]
    key: Slice<'a>,
    class: ConflictClass,
}

/// Decodes a sequence of `T`, and appends each element to a run with the given function.
struct RunVisitor<T>(fn(&mut RunBuilder, T));

impl<'de, T: Deserialize<'de>> Visitor<'de> for RunVisitor<T> {
    type Value = Run;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Run, A::Error> {
        let writes = sequence.size_hint().unwrap_or(0).min(RESERVED_WRITES_MAX);
        let mut builder = RunBuilder::with_capacity(writes, 0);
        while let Some(element) = sequence.next_element()? {
            (self.0)(&mut builder, element);
        }
        // Caches of journal entries count a run's size, not its capacity.
        builder.buffer.shrink_to_fit();
        Ok(builder.finish())
    }
}

impl Serialize for Run {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(|write| EncodedWrite {
            key: Slice::new(write.key),
            value: write.value.map(Slice::new),
            class: write.class,
        }))
    }
}

impl<'de> Deserialize<'de> for Run {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Run, D::Error> {
        deserializer.deserialize_seq(RunVisitor::<EncodedWrite<'de>>(|builder, write| {
            builder.push(write.key.bytes(), write.value.as_ref().map(Slice::bytes), write.class);
        }))
    }
}

impl Serialize for DecidedRun {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(|write| EncodedDecidedWrite {
            key: Slice::new(write.key),
            value: write.value.map(Slice::new),
        }))
    }
}

impl<'de> Deserialize<'de> for DecidedRun {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DecidedRun, D::Error> {
        let visitor = RunVisitor::<EncodedDecidedWrite<'de>>(|builder, write| {
            builder.push(write.key.bytes(), write.value.as_ref().map(Slice::bytes), None);
        });
        deserializer.deserialize_seq(visitor).map(DecidedRun::from)
    }
}

impl Serialize for CheckRun {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let checks = self.iter().map(|(key, class)| EncodedCheck { key: Slice::new(key), class });
        serializer.collect_seq(checks)
    }
}

impl<'de> Deserialize<'de> for CheckRun {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CheckRun, D::Error> {
        let visitor = RunVisitor::<EncodedCheck<'de>>(|builder, check| {
            builder.push(check.key.bytes(), None, Some(check.class));
        });
        deserializer.deserialize_seq(visitor).map(CheckRun)
    }
}
