//! The changed rows that wait for AFTER ROW triggers, in memory and then in a temporary file.
//!
//! Each change takes up to three rows of a [`RowBuffer`]: a header, the old row and the new row. A
//! large value that an update has kept is only in the old row.
//!
//! ```text
//! header   group · file offset or NULL · has old · has new · triggers (oid) … · kept columns (int2) …
//! ```

use smallvec::SmallVec;
use types::{Datum, Oid, Row, SqlResult};

use crate::context::internal;
use crate::environment::Environment;
use crate::modify::writer::identical::identical;
use crate::modify::writer::large_values::is_suspected;
use crate::spill::{RowBuffer, SpillFile};

/// A changed row that is queued for AFTER ROW triggers.
pub(super) struct PendingRow {
    /// The number of the table and event.
    pub group: usize,
    pub triggers: SmallVec<Oid, 4>,
    pub old: Option<Row>,
    pub new: Option<Row>,
    /// The part of the temporary file that begins with this change, if it has spilled.
    file: Option<SpillFile>,
}

/// The old and the new row of a change whose trigger is deferred.
pub enum DeferredRows {
    InMemory(Option<Row>, Option<Row>),
    /// They are the first change in this part of a file.
    Spilled(SpillFile),
}

#[derive(Default)]
pub(super) struct PendingRows(Option<RowBuffer>);

impl PendingRows {
    pub fn push(
        &mut self,
        env: &dyn Environment,
        group: usize,
        triggers: &[Oid],
        (old, new): (Option<&[Datum]>, Option<&Row>),
    ) -> SqlResult<()> {
        let buffer = self.0.get_or_insert_with(|| RowBuffer::detached(env));
        let offset = buffer.spill_offset().map_or(Datum::Null, |at| Datum::Int8(at as i64));
        let fixed = [
            Datum::Int8(group as i64),
            offset,
            Datum::Bool(old.is_some()),
            Datum::Bool(new.is_some()),
        ];
        let mut header: Row =
            fixed.into_iter().chain(triggers.iter().copied().map(Datum::Oid)).collect();
        let mut new = new.cloned();
        for (column, (old, new)) in
            (0..).zip(old.into_iter().flatten().zip(new.iter_mut().flatten()))
        {
            if is_suspected(new) && identical(old, new) {
                *new = Datum::Null;
                header.push(Datum::Int2(column));
            }
        }
        let mut rows = [Some(header), old.map(<[_]>::to_vec), new].into_iter().flatten();
        rows.try_for_each(|row| buffer.push_detached(env, row))
    }

    /// Passes the changes to `take`, in the order in which they were made.
    pub fn for_each(self, mut take: impl FnMut(PendingRow) -> SqlResult<()>) -> SqlResult<()> {
        let Some(mut buffer) = self.0 else { return Ok(()) };
        buffer.finish()?;
        let file = buffer.file().cloned();
        let mut rows = buffer.into_rows().peekable();
        while rows.peek().is_some() {
            take(PendingRow::read(&mut rows, file.as_ref())?)?;
        }
        Ok(())
    }
}

impl PendingRow {
    fn read(
        rows: &mut impl Iterator<Item = SqlResult<Row>>,
        file: Option<&SpillFile>,
    ) -> SqlResult<PendingRow> {
        let invalid = || internal("invalid pending trigger event");
        let mut next = || rows.next().unwrap_or_else(|| Err(invalid()));
        let header = next()?;
        let [Datum::Int8(group), offset, Datum::Bool(has_old), Datum::Bool(has_new), rest @ ..] =
            &header[..]
        else {
            return Err(invalid());
        };
        let old = has_old.then(&mut next).transpose()?;
        let mut new = has_new.then(&mut next).transpose()?;
        let mut triggers = SmallVec::new();
        for item in rest {
            match (item, &old, &mut new) {
                (Datum::Oid(trigger), ..) => triggers.push(*trigger),
                (&Datum::Int2(at), Some(old), Some(new)) => {
                    new[at as usize] = old[at as usize].clone()
                }
                _ => return Err(invalid()),
            }
        }
        let file = file.and_then(|file| {
            let Datum::Int8(offset) = offset else { return None };
            Some(file.part(*offset as u64..u64::MAX))
        });
        Ok(PendingRow { group: *group as usize, triggers, old, new, file })
    }

    /// A narrow row is kept in memory, because reading it again would cost a whole block of the file.
    pub fn deferred(&self) -> DeferredRows {
        let mut values = self.old.iter().chain(&self.new).flatten();
        match self.file.as_ref().filter(|_| values.any(is_suspected)) {
            Some(file) => DeferredRows::Spilled(file.clone()),
            None => DeferredRows::InMemory(self.old.clone(), self.new.clone()),
        }
    }
}

impl DeferredRows {
    /// Returns the old and the new row.
    pub(super) fn read(&self) -> SqlResult<(Option<Row>, Option<Row>)> {
        match self {
            DeferredRows::InMemory(old, new) => Ok((old.clone(), new.clone())),
            DeferredRows::Spilled(file) => {
                PendingRow::read(&mut file.clone().into_rows(), None).map(|row| (row.old, row.new))
            }
        }
    }
}
