//! The WITH queries in scope.

use syntax::ast;

use crate::bind::cte::CteKind;

struct VisibleCte {
    name: String,
    kind: CteKind,
}

/// The WITH queries that [`CteScope::suspend`] temporarily took out of scope.
pub struct SuspendedCtes(Vec<VisibleCte>);

/// A stack of WITH queries, innermost last. Entries are addressed by position.
#[derive(Default)]
pub struct CteScope {
    visible: Vec<VisibleCte>,
    /// The names of the WITH queries that are not in scope yet, because they come later in a WITH
    /// clause that is being bound. They are used only for the hint in an error about a forward
    /// reference.
    later: Vec<String>,
}

impl CteScope {
    pub fn count(&self) -> usize {
        self.visible.len()
    }

    pub fn push(&mut self, name: &str, kind: CteKind) {
        self.visible.push(VisibleCte { name: name.to_owned(), kind });
    }

    pub fn pop(&mut self) {
        self.visible.pop();
    }

    pub fn truncate(&mut self, count: usize) {
        self.visible.truncate(count);
    }

    /// The position of the innermost WITH query with this name.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.visible.iter().rposition(|known| known.name == name)
    }

    pub fn kind(&self, position: usize) -> &CteKind {
        &self.visible[position].kind
    }

    pub fn set_kind(&mut self, position: usize, kind: CteKind) {
        self.visible[position].kind = kind;
    }

    /// Temporarily takes all but the first `count` WITH queries out of scope.
    pub fn suspend(&mut self, count: usize) -> SuspendedCtes {
        SuspendedCtes(self.visible.split_off(count))
    }

    pub fn resume(&mut self, suspended: SuspendedCtes) {
        self.visible.extend(suspended.0);
    }

    /// Records the names of the WITH queries that come after the current one in the same WITH
    /// clause, so that a forward reference to them can be recognized.
    pub fn push_later(&mut self, members: &[ast::CommonTable]) {
        self.later.extend(members.iter().map(|member| member.name.clone()));
    }

    /// Undoes [`CteScope::push_later`] for the same members.
    pub fn pop_later(&mut self, members: &[ast::CommonTable]) {
        self.later.truncate(self.later.len() - members.len());
    }

    /// Whether the name would be a forward reference within a WITH clause.
    pub fn is_defined_later(&self, name: &str) -> bool {
        self.later.iter().any(|later| later == name)
    }
}
