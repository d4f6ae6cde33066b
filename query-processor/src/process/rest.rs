//! What a session tells its node whenever it rests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, Weak};

use session::PreparedStatement;

use crate::client_session::Session;
use crate::handover::saved_cursor;
use crate::portal::Portals;
use crate::process::channel::Slot;
use crate::process::messages::{ChangedSettings, CursorUpdate, Rest};
use crate::statement::Prepared;

/// What the node was told last.
pub struct Teller {
    slot: Arc<Slot>,
    taken: Option<u64>,
    settings: Option<(u64, types::Oid)>,
    sequences: u64,
    temporary: u64,
    /// Held cursors whose rows the node has. The statement tells a cursor from a later one of the same name.
    cursors: BTreeMap<String, Weak<Prepared>>,
}

impl Teller {
    pub fn new(slot: Arc<Slot>) -> Teller {
        Teller {
            slot,
            taken: None,
            settings: None,
            sequences: 0,
            temporary: 0,
            cursors: BTreeMap::new(),
        }
    }

    fn cursor_updates(&mut self, portals: &Portals) -> Vec<(String, CursorUpdate)> {
        let mut updates = Vec::new();
        for (name, portal, kept) in portals.held() {
            let told = self.cursors.get(name).map(Weak::as_ptr);
            let update = match told == Some(Arc::as_ptr(&portal.prepared)) {
                true => CursorUpdate::Position(portal.position),
                false => CursorUpdate::Declared(Box::new(saved_cursor(portal, kept))),
            };
            updates.push((name.to_owned(), update));
        }
        self.cursors_told(portals);
        updates
    }

    fn cursors_told(&mut self, portals: &Portals) {
        self.cursors.clear();
        for (name, portal, _) in portals.held() {
            self.cursors.insert(name.to_owned(), Arc::downgrade(&portal.prepared));
        }
    }
}

/// The prepared statements of a session, and which of them changed since that was asked last.
#[derive(Default)]
pub struct PreparedStatements {
    by_name: BTreeMap<String, Arc<Prepared>>,
    /// Kept only where somebody asks.
    changed: Option<BTreeSet<String>>,
}

impl Deref for PreparedStatements {
    type Target = BTreeMap<String, Arc<Prepared>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl PreparedStatements {
    pub fn new(is_asked: bool) -> PreparedStatements {
        PreparedStatements { changed: is_asked.then(BTreeSet::new), ..Default::default() }
    }

    fn note(&mut self, name: &str) {
        if let Some(changed) = &mut self.changed
            && !changed.contains(name)
        {
            changed.insert(name.to_owned());
        }
    }

    pub fn insert(&mut self, name: String, prepared: Arc<Prepared>) {
        self.note(&name);
        self.by_name.insert(name, prepared);
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Prepared>> {
        let removed = self.by_name.remove(name);
        if removed.is_some() {
            self.note(name);
        }
        removed
    }

    pub fn clear(&mut self) {
        for (name, _) in std::mem::take(&mut self.by_name) {
            self.note(&name);
        }
    }

    /// The node knows them all.
    fn told(&mut self) {
        if let Some(changed) = &mut self.changed {
            changed.clear();
        }
    }

    /// As they are handed over.
    fn take_changed(&mut self) -> Vec<(String, Option<PreparedStatement>)> {
        let changed = self.changed.as_mut().map(std::mem::take).unwrap_or_default();
        let now = |name: String| {
            let kept = self.by_name.get(&name).map(|prepared| prepared.saved());
            (name, kept)
        };
        changed.into_iter().map(now).collect()
    }
}

impl Session {
    /// The node already has what the session was restored from.
    pub fn assume_told(&mut self) {
        self.prepared.told();
        if let Some(teller) = &mut self.teller {
            teller.cursors_told(&self.portals);
        }
    }

    /// Whether the node knows all temporary tables, and so discards their rows itself. A query processor process must
    /// leave that to the node: it cannot tell a session that ends from one that moves.
    pub fn node_tracks_temporary_tables(&self) -> bool {
        let is_current = |teller: &Teller| self.cell.temporary.since(teller.temporary).1.is_none();
        self.teller.as_ref().is_some_and(is_current)
    }

    /// Tells the node with the next output what the session is now. Called when it waits for its client and is
    /// at a boundary.
    pub fn tell_rest(&mut self) {
        let Some(teller) = &mut self.teller else { return };
        let taken = teller.slot.received() - self.connection.unread() as u64;
        if teller.taken.replace(taken) == Some(taken) {
            return;
        }
        let user = self.cell.current_user();
        let settings = (self.cell.settings_epoch(), user.0);
        let settings = (teller.settings.replace(settings) != Some(settings)).then(|| {
            self.cell.with_settings(|settings| ChangedSettings {
                settings: settings.values().clone(),
                reset_settings: self.state.reset_settings.clone(),
                current_user: user.1.to_string(),
                current_user_oid: user.0,
            })
        });
        let (used, sequences) = self.cell.sequences_since(teller.sequences);
        teller.sequences = used;
        let (changes, temporary) = self.cell.temporary.since(teller.temporary);
        teller.temporary = changes;
        let cursors = teller.cursor_updates(&self.portals);
        teller.slot.put(Rest {
            taken,
            last_commit: self.state.last_commit,
            commits: self.services.lines.as_ref().map_or(0, |lines| lines.commits()),
            settings,
            prepared: self.prepared.take_changed(),
            sequences,
            temporary,
            cursors,
            unnamed_cursors: self.unnamed_cursors,
            random: self.cell.random_state(),
            last_statement: self.live.last_statement(self.services.now()),
        });
    }
}
