//! A packed sequence of keys with their conflict classes.

use bytes::Bytes;

use super::{Run, RunBuilder, RunWrite};
use crate::transaction::ConflictClass;

/// The keys that a shard validates, each with its conflict class. A clone shares the buffer, which
/// holds no values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CheckRun(pub(super) Run);

#[inline]
fn check_of(write: RunWrite<'_>) -> (&[u8], ConflictClass) {
    (write.key, write.class.expect("every key of a check run has a class"))
}

impl CheckRun {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The total size of the keys, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }

    /// Whether the keys are strictly ascending.
    pub fn is_sorted(&self) -> bool {
        self.0.is_sorted()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<(&[u8], ConflictClass)> {
        self.0.get(index).map(check_of)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], ConflictClass)> + Clone {
        self.0.iter().map(check_of)
    }

    /// See [`Run::share`].
    pub fn share(&self, key: &[u8]) -> Bytes {
        self.0.share(key)
    }
}

impl<'a> FromIterator<(&'a [u8], ConflictClass)> for CheckRun {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], ConflictClass)>>(checks: I) -> CheckRun {
        let mut builder = CheckRunBuilder::default();
        checks.into_iter().for_each(|(key, class)| builder.push(key, class));
        builder.finish()
    }
}

/// Builds a [`CheckRun`] by appending keys.
#[derive(Debug, Default)]
pub struct CheckRunBuilder(RunBuilder);

impl CheckRunBuilder {
    /// Reserves room for `keys` keys that have `bytes` bytes in total.
    pub fn with_capacity(keys: usize, bytes: usize) -> CheckRunBuilder {
        CheckRunBuilder(RunBuilder::with_capacity(keys, bytes))
    }

    #[inline]
    pub fn push(&mut self, key: &[u8], class: ConflictClass) {
        self.0.push(key, None, Some(class));
    }

    pub fn finish(self) -> CheckRun {
        CheckRun(self.0.finish())
    }
}
