//! The writes of a decided transaction, which share the buffer of its commit request.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::iter::Map;

use bytes::Bytes;

use super::{Iter, Run, RunBuilder, RunWrite};
use crate::transaction::DecidedWrite;

/// One write of a [`DecidedRun`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DecidedRunWrite<'a> {
    pub key: &'a [u8],
    /// The new value; `None` deletes the key.
    pub value: Option<&'a [u8]>,
}

impl<'a> From<RunWrite<'a>> for DecidedRunWrite<'a> {
    #[inline]
    fn from(write: RunWrite<'a>) -> DecidedRunWrite<'a> {
        DecidedRunWrite { key: write.key, value: write.value }
    }
}

/// A [`Run`] whose conflict classes are hidden. They are not encoded, compared or hashed, so a
/// transaction is equal to its copy from a journal.
#[derive(Clone, Default)]
pub struct DecidedRun(Run);

impl DecidedRun {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The total size of the keys and values, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }

    /// Whether the keys are strictly ascending.
    pub fn is_sorted(&self) -> bool {
        self.0.is_sorted()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<DecidedRunWrite<'_>> {
        self.0.get(index).map(DecidedRunWrite::from)
    }

    pub fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = DecidedRunWrite<'_>> + ExactSizeIterator + Clone {
        self.0.iter().map(DecidedRunWrite::from)
    }

    /// See [`Run::system_writes`].
    pub fn system_writes(&self) -> impl Iterator<Item = DecidedRunWrite<'_>> {
        self.0.system_writes().map(DecidedRunWrite::from)
    }

    /// See [`Run::share`].
    pub fn share(&self, part: &[u8]) -> Bytes {
        self.0.share(part)
    }
}

impl PartialEq for DecidedRun {
    fn eq(&self, other: &DecidedRun) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for DecidedRun {}

impl Hash for DecidedRun {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len().hash(hasher);
        self.iter().for_each(|write| write.hash(hasher));
    }
}

impl fmt::Debug for DecidedRun {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl From<Run> for DecidedRun {
    fn from(run: Run) -> DecidedRun {
        DecidedRun(run)
    }
}

impl From<Vec<DecidedWrite>> for DecidedRun {
    fn from(writes: Vec<DecidedWrite>) -> DecidedRun {
        writes.into_iter().collect()
    }
}

impl FromIterator<DecidedWrite> for DecidedRun {
    fn from_iter<I: IntoIterator<Item = DecidedWrite>>(writes: I) -> DecidedRun {
        let mut builder = RunBuilder::new();
        for write in writes {
            builder.push(&write.key, write.value.as_deref(), None);
        }
        DecidedRun(builder.finish())
    }
}

impl<'a> FromIterator<DecidedRunWrite<'a>> for DecidedRun {
    fn from_iter<I: IntoIterator<Item = DecidedRunWrite<'a>>>(writes: I) -> DecidedRun {
        let mut builder = RunBuilder::new();
        for write in writes {
            builder.push(write.key, write.value, None);
        }
        DecidedRun(builder.finish())
    }
}

impl<'a> IntoIterator for &'a DecidedRun {
    type Item = DecidedRunWrite<'a>;
    type IntoIter = Map<Iter<'a>, fn(RunWrite<'a>) -> DecidedRunWrite<'a>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(DecidedRunWrite::from)
    }
}
