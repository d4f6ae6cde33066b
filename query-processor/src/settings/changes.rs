//! The undo log of the settings that a transaction has changed.

use std::sync::Arc;

use types::Oid;

/// A new value for a setting or for the current role.
#[derive(Clone)]
pub enum Assignment {
    Setting(String, Option<String>),
    Role(Oid, Arc<str>),
}

pub struct Change {
    pub before: Assignment,
    /// The value that remains after COMMIT; `None` for SET LOCAL.
    pub after_commit: Option<Assignment>,
}

impl Change {
    fn bytes(&self) -> usize {
        let bytes = |assignment: &Assignment| match assignment {
            Assignment::Setting(name, value) => name.len() + value.as_ref().map_or(0, String::len),
            Assignment::Role(..) => 0,
        };
        size_of::<Change>() + bytes(&self.before) + self.after_commit.as_ref().map_or(0, bytes)
    }
}

#[derive(Default)]
pub struct SettingChanges {
    changes: Vec<Change>,
    bytes: usize,
}

impl SettingChanges {
    /// The number of changes so far.
    pub fn mark(&self) -> usize {
        self.changes.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, change: Change) {
        self.bytes += change.bytes();
        self.changes.push(change);
    }

    /// Removes the changes after `mark` that `is_wanted` accepts, and returns them oldest first.
    pub fn take_since(&mut self, mark: usize, is_wanted: impl Fn(&Change) -> bool) -> Vec<Change> {
        let mark = mark.min(self.changes.len());
        let taken: Vec<_> = self.changes.extract_if(mark.., |change| is_wanted(change)).collect();
        self.bytes -= taken.iter().map(Change::bytes).sum::<usize>();
        taken
    }
}
