//! The formats, user and search path that a running statement's built-in functions see.
//!
//! They follow the session's settings after `set_config`, after a function returns, and when a
//! cursor resumes. They do not follow in between, because the threads of a parallel scan must not
//! see the settings that a function has only while it runs.
//!
//! Readers borrow the formats without a lock, so each distinct version is kept until the statement
//! ends, and counts against its memory.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use catalog::Catalog;
use functions::context::Formats;
use parking_lot::Mutex;

use crate::execution::environment::role::EffectiveRole;
use crate::execution::session_cell::{CurrentRole, SessionCell};

type Version = (Arc<Formats>, CurrentRole);

pub struct LiveFormats {
    initial: Arc<Formats>,
    /// The session's epoch when the settings were last read.
    epoch: AtomicU64,
    /// The number of the version in `later` that is in effect; 0 stands for `initial`.
    current: AtomicUsize,
    later: OnceLock<Box<Versions>>,
}

#[derive(Default)]
struct Versions {
    /// Level `n` has the versions with the numbers from 2ⁿ on. It is allocated on first use.
    levels: [OnceLock<Box<[OnceLock<Version>]>>; 32],
    /// The number of each version, by a text of its values.
    numbers: Mutex<HashMap<String, usize>>,
}

impl Versions {
    fn place(&self, number: usize) -> &OnceLock<Version> {
        let level = number.ilog2() as usize;
        let first = 1 << level;
        let places = self.levels[level].get_or_init(|| vec![OnceLock::new(); first].into());
        &places[number - first]
    }

    fn add(&self, (formats, role): Version) -> usize {
        let values = Formats { sent_tids: Arc::default(), ..Formats::clone(&formats) };
        let text = format!("{values:?} {} {:?}", role.oid, role.search_path);
        let mut numbers = self.numbers.lock();
        let next = numbers.len() + 1;
        let number = *numbers.entry(text).or_insert(next);
        self.place(number).get_or_init(|| (formats, role));
        number
    }
}

impl LiveFormats {
    pub fn new(initial: Arc<Formats>, epoch: u64) -> LiveFormats {
        LiveFormats { initial, epoch: epoch.into(), current: 0.into(), later: OnceLock::new() }
    }

    /// The formats with which the statement began.
    pub fn initial(&self) -> &Arc<Formats> {
        &self.initial
    }

    /// The session's role and search path, if a setting has changed since the statement began.
    pub fn role(&self) -> Option<&CurrentRole> {
        self.version().map(|version| &version.1)
    }

    #[inline]
    fn version(&self) -> Option<&Version> {
        match self.current.load(Ordering::Acquire) {
            0 => None,
            number => self.later.get()?.place(number).get(),
        }
    }

    #[inline]
    pub(super) fn follow(
        &self,
        session: &SessionCell,
        catalog: &Arc<Catalog>,
        own_role: &EffectiveRole,
    ) {
        if self.epoch.load(Ordering::Relaxed) != session.epoch() {
            self.read(session, catalog, own_role);
        }
    }

    fn read(&self, session: &SessionCell, catalog: &Arc<Catalog>, own_role: &EffectiveRole) {
        self.epoch.store(session.epoch(), Ordering::Relaxed);
        let formats = session.with_settings(|settings| Arc::clone(settings.formats()));
        // Each change of a built-in setting, such as `search_path`, replaces the formats.
        let (known, role) =
            self.version().map_or((&self.initial, own_role.oid()), |last| (&last.0, last.1.oid));
        let is_same_role = own_role.is_fixed() || role == session.current_user().0;
        if !(is_same_role && Arc::ptr_eq(known, &formats)) {
            let versions = self.later.get_or_init(Box::default);
            let number = versions.add((formats, session.current_role(catalog)));
            self.current.store(number, Ordering::Release);
        }
    }
}

impl Deref for LiveFormats {
    type Target = Formats;

    #[inline]
    fn deref(&self) -> &Formats {
        self.version().map_or(&self.initial, |version| &version.0).as_ref()
    }
}
