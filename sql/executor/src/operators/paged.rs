//! A random-access list that spills to disk when the statement's memory budget is used up.
//!
//! The spilled elements are read in pages. The most recently used pages are cached in memory.

use std::collections::VecDeque;
use std::ops::{Deref, Range};
use std::sync::{Arc, Mutex, PoisonError};

use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use crate::context::{Context, internal};
use crate::memory::{Reservation, datum_bytes, row_bytes};
use crate::spill::{SpillFile, SpillReader, SpillWriter};

/// The size of a page on disk. Pages are small, because a random access decodes a whole page.
const PAGE_BYTES: Threshold = Threshold::new(4 << 10, 16..=256);
/// The number of decoded pages kept in memory: enough for the pages that one binary search visits
/// and for a few sequential readers.
const CACHED_PAGES: Threshold = Threshold::new(32, 1..=4);

/// A value that a [`Paged`] list can store and spill.
pub trait Element: Sized {
    fn size_bytes(&self) -> usize;
    fn into_row(self) -> Row;
    fn from_row(row: Row) -> Self;
}

impl Element for Row {
    fn size_bytes(&self) -> usize {
        row_bytes(self)
    }

    fn into_row(self) -> Row {
        self
    }

    fn from_row(row: Row) -> Row {
        row
    }
}

impl Element for Option<Row> {
    fn size_bytes(&self) -> usize {
        self.as_deref().map_or(size_of::<Row>(), row_bytes)
    }

    fn into_row(self) -> Row {
        self.map_or_else(Row::new, |row| row.into_iter().chain([Datum::Null]).collect())
    }

    fn from_row(mut row: Row) -> Option<Row> {
        row.pop().map(|_| row)
    }
}

impl Element for Datum {
    fn size_bytes(&self) -> usize {
        datum_bytes(self)
    }

    fn into_row(self) -> Row {
        vec![self]
    }

    fn from_row(mut row: Row) -> Datum {
        row.pop().unwrap_or_default()
    }
}

impl Element for usize {
    fn size_bytes(&self) -> usize {
        size_of::<usize>()
    }

    fn into_row(self) -> Row {
        vec![Datum::Int8(self as i64)]
    }

    fn from_row(row: Row) -> usize {
        let [Datum::Int8(number)] = row[..] else { unreachable!("written by `into_row`") };
        number as usize
    }
}

pub struct PagedBuilder<T> {
    list: Paged<T>,
    writer: Option<SpillWriter>,
}

pub struct Paged<T> {
    /// The leading elements, which are kept in memory. Later elements go to `file`.
    memory: Vec<T>,
    reservation: Reservation,
    file: Option<SpillFile>,
    /// For each page in the spill file, the index of its first element and its offset in the file.
    pages: Vec<(usize, u64)>,
    /// A cache of decoded pages, most recently used first. Each page is stored with the list
    /// position of its first element.
    cache: Mutex<VecDeque<(usize, Arc<[T]>)>>,
    len: usize,
}

/// A reference to an element in memory or in a cached page.
pub enum ElementRef<'a, T> {
    InMemory(&'a T),
    InPage(Arc<[T]>, usize),
}

impl<T> Deref for ElementRef<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            ElementRef::InMemory(element) => element,
            ElementRef::InPage(page, position) => &page[*position],
        }
    }
}

impl<T: Element> PagedBuilder<T> {
    pub fn new(context: &Context) -> PagedBuilder<T> {
        let (reservation, cache) = (Reservation::new(context.memory()), Mutex::default());
        let list =
            Paged { memory: Vec::new(), reservation, file: None, pages: Vec::new(), cache, len: 0 };
        PagedBuilder { list, writer: None }
    }

    pub fn count(&self) -> usize {
        self.list.len
    }

    pub fn push(&mut self, element: T, context: &Context) -> SqlResult<()> {
        let list = &mut self.list;
        if self.writer.is_none() && list.reservation.should_spill() {
            self.writer = Some(SpillWriter::create(context)?);
        }
        if let Some(writer) = &mut self.writer {
            if list
                .pages
                .last()
                .is_none_or(|(_, offset)| writer.offset() - offset >= PAGE_BYTES.get() as u64)
            {
                context.check_interrupts()?;
                list.pages.push((list.len, writer.offset()));
            }
            writer.append(&element.into_row())?;
        } else {
            list.reservation.grow(element.size_bytes());
            list.memory.push(element);
        }
        list.len += 1;
        Ok(())
    }

    pub fn finish(self) -> SqlResult<Paged<T>> {
        Ok(Paged { file: self.writer.map(SpillWriter::finish).transpose()?, ..self.list })
    }
}

impl<T: Element> Paged<T> {
    /// Builds a list of `count` elements by calling `element` with each index from 0.
    pub fn from_fn(
        count: usize,
        context: &Context,
        mut element: impl FnMut(usize) -> SqlResult<T>,
    ) -> SqlResult<Paged<T>> {
        let mut builder = PagedBuilder::new(context);
        (0..count).try_for_each(|position| builder.push(element(position)?, context))?;
        builder.finish()
    }

    pub fn count(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn get(&self, position: usize) -> SqlResult<ElementRef<'_, T>> {
        match self.memory.get(position) {
            Some(element) => Ok(ElementRef::InMemory(element)),
            None => self.get_spilled(position),
        }
    }

    fn get_spilled(&self, position: usize) -> SqlResult<ElementRef<'_, T>> {
        let file = self.file.as_ref().filter(|_| position < self.len);
        let file = file.ok_or_else(|| internal("a position is beyond its list"))?;
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let known =
            cache.iter().position(|(first, page)| (*first..first + page.len()).contains(&position));
        let (first, page) = match known.and_then(|known| cache.remove(known)) {
            Some(found) => found,
            None => {
                let next = self.pages.partition_point(|(first, _)| *first <= position);
                let (first, start) = self.pages[next - 1];
                let end = self.pages.get(next).map_or(u64::MAX, |(_, offset)| *offset);
                let (mut reader, mut page) = (file.part(start..end).reader(), Vec::new());
                while let Some(row) = reader.next_row()? {
                    page.push(T::from_row(row));
                }
                (first, page.into())
            }
        };
        cache.truncate(CACHED_PAGES.get() - 1);
        cache.push_front((first, Arc::clone(&page)));
        Ok(ElementRef::InPage(page, position - first))
    }

    /// Returns the first position in `range` whose element fails `is_before`. The range must be
    /// partitioned by that predicate.
    pub fn partition_point(
        &self,
        mut range: Range<usize>,
        is_before: impl Fn(&T) -> bool,
    ) -> SqlResult<usize> {
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            match is_before(&*self.get(middle)?) {
                true => range.start = middle + 1,
                false => range.end = middle,
            }
        }
        Ok(range.start)
    }

    pub fn drain(self) -> Drain<T> {
        let reader = self.file.as_ref().map(SpillFile::reader);
        Drain { memory: self.memory.into_iter(), reader, _reservation: self.reservation }
    }
}

/// An iterator that consumes a paged list and yields its elements in order, first from memory and
/// then from disk.
pub struct Drain<T> {
    memory: std::vec::IntoIter<T>,
    reader: Option<SpillReader>,
    _reservation: Reservation,
}

impl<T: Element> Drain<T> {
    pub fn take(&mut self) -> SqlResult<Option<T>> {
        match (self.memory.next(), &mut self.reader) {
            (None, Some(reader)) => Ok(reader.next_row()?.map(T::from_row)),
            (element, _) => Ok(element),
        }
    }
}
