//! The large objects that a session's transaction has opened.

use std::sync::Arc;

use parking_lot::Mutex;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::large_objects::store::Snapshot;

#[derive(Clone)]
pub struct OpenObject {
    pub oid: Oid,
    pub offset: u64,
    /// The state that a read-only descriptor reads. It is `None` if the object is open for writing.
    pub snapshot: Option<Arc<Snapshot>>,
}

#[derive(Default)]
struct State {
    /// The open objects, indexed by descriptor. As in PostgreSQL, the lowest free number is used
    /// next; scripts of pg_dump rely on getting 0.
    open: Vec<Option<OpenObject>>,
    changes: u64,
}

#[derive(Default)]
pub struct Descriptors(Mutex<State>);

impl Descriptors {
    fn change<T>(&self, apply: impl FnOnce(&mut Vec<Option<OpenObject>>) -> T) -> T {
        let mut state = self.0.lock();
        state.changes += 1;
        apply(&mut state.open)
    }

    /// A counter that grows whenever a descriptor is opened, moved or closed. A rollback does not
    /// undo those changes, so a statement that has made one cannot be restarted.
    pub fn changes(&self) -> u64 {
        self.0.lock().changes
    }

    /// The memory of the table of descriptors.
    pub fn bytes(&self) -> usize {
        self.0.lock().open.capacity() * size_of::<Option<OpenObject>>()
    }

    pub fn open(&self, object: OpenObject) -> i32 {
        self.change(|open| {
            let free = open.iter().position(Option::is_none).unwrap_or(open.len());
            if free == open.len() {
                open.push(None);
            }
            open[free] = Some(object);
            free as i32
        })
    }

    pub fn get(&self, descriptor: i32) -> SqlResult<OpenObject> {
        let state = self.0.lock();
        let found = usize::try_from(descriptor).ok().and_then(|at| state.open.get(at)?.clone());
        found.ok_or_else(|| {
            let message = format!("invalid large-object descriptor: {descriptor}");
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
        })
    }

    pub fn seek(&self, descriptor: i32, offset: u64) -> SqlResult<()> {
        let moved = OpenObject { offset, ..self.get(descriptor)? };
        self.change(|open| open[descriptor as usize] = Some(moved));
        Ok(())
    }

    pub fn close(&self, descriptor: i32) -> SqlResult<()> {
        self.get(descriptor)?;
        self.change(|open| open[descriptor as usize] = None);
        Ok(())
    }

    /// Closes the descriptors of one object.
    pub fn close_object(&self, oid: Oid) {
        let state = &mut *self.0.lock();
        for slot in &mut state.open {
            state.changes += u64::from(slot.take_if(|open| open.oid == oid).is_some());
        }
    }

    pub fn close_all(&self) {
        self.0.lock().open = Vec::new();
    }
}
