//! What a volatile built-in function does that a rollback does not undo.

/// Each volatile function declares its effect in its table row. The effect decides whether a statement
/// that has called the function may be restarted or retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The function only reads, or a rollback undoes it. `nextval` counts too: it merely leaves a gap.
    None,
    /// The effect lasts, but a second call does no harm, as with resetting statistics.
    Repeatable,
    /// It takes a session-level advisory lock.
    SessionLock,
    /// It releases session-level advisory locks.
    SessionUnlock,
    /// It may use or close the descriptor of a large object, which lasts until the transaction ends.
    Descriptor,
    /// It must not happen twice, as with consuming a slot's changes.
    Final,
    /// [`Effect::None`] if the first argument is true, and otherwise [`Effect::Final`].
    FinalUnlessTransactional,
}
