//! A thread's cache of parsed `jsonpath` and `tsquery` values. These types are held as text, and a
//! statement usually passes the same value for every row.

use std::cell::RefCell;
use std::rc::Rc;

use types::SqlResult;

const MAXIMUM_ENTRIES: usize = 32;
/// The limit on the total length of the texts. The cache outlives statements, so it must stay small.
const MAXIMUM_TEXT_BYTES: usize = 32 << 10;

/// Texts and their parsed forms, oldest first.
pub(super) struct ParseCache<T>(RefCell<Vec<(Box<str>, Rc<T>)>>);

impl<T> ParseCache<T> {
    pub(super) const fn new() -> ParseCache<T> {
        ParseCache(RefCell::new(Vec::new()))
    }

    pub(super) fn get(&self, text: &str, parse: fn(&str) -> SqlResult<T>) -> SqlResult<Rc<T>> {
        if let Some((_, parsed)) = self.0.borrow().iter().rfind(|entry| *entry.0 == *text) {
            return Ok(Rc::clone(parsed));
        }
        let parsed = Rc::new(parse(text)?);
        if text.len() <= MAXIMUM_TEXT_BYTES {
            let mut entries = self.0.borrow_mut();
            entries.push((text.into(), Rc::clone(&parsed)));
            let mut bytes: usize = entries.iter().map(|entry| entry.0.len()).sum();
            while entries.len() > MAXIMUM_ENTRIES || bytes > MAXIMUM_TEXT_BYTES {
                bytes -= entries.remove(0).0.len();
            }
        }
        Ok(parsed)
    }
}
