//! Decides when a session leaves its draining query processor, and hands it over.
//!
//! A session moves after any message that ends a transaction, even if further ones have arrived.
//! It also moves while it waits after a Parse without a Sync, as asyncpg does after
//! `prepare()`. Nothing has run in that implicit transaction, so it can be rolled back.
//! A move sends all output, so it waits until the client has asked for the replies or they fill a buffer.

use session::Served;

use crate::protocol::close_session;
use crate::session::Session;
use crate::session::commit::roll_back;
use crate::session::handover::{is_isolated, is_small_enough, take_state};
use crate::session::locking::settle_locks;
use crate::session::replies::BUFFER_BYTES;
use crate::session::state_sync::report_state;

/// What the messages since the last Sync or Query have done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pipeline {
    /// There are none.
    Empty,
    /// They have only prepared, described or closed statements.
    Preparing,
    /// They have bound or executed a portal.
    Executing,
    /// One has failed, so all others are skipped until Sync.
    Failed,
}

impl Pipeline {
    /// The state after a message of this kind has succeeded.
    pub fn after(self, kind: u8) -> Pipeline {
        match kind {
            b'S' | b'Q' | b'F' => Pipeline::Empty,
            b'B' | b'E' => Pipeline::Executing,
            b'P' | b'D' | b'C' if self == Pipeline::Empty => Pipeline::Preparing,
            _ => self,
        }
    }
}

pub fn may_move(session: &Session, pipeline: Pipeline) -> bool {
    let is_between_transactions = match pipeline {
        Pipeline::Empty => !session.block.is_open(),
        Pipeline::Preparing => !session.block.is_explicit() && session.client.unread() == 0,
        Pipeline::Executing => {
            !session.block.is_open()
                && session.portals.iter().count() == session.portals.held().count()
        }
        Pipeline::Failed => false,
    };
    let holds_replies = (1..=BUFFER_BYTES).contains(&session.client.held_bytes());
    is_between_transactions && !holds_replies && is_small_enough(session)
}

/// Requires [`may_move`].
pub async fn hand_over(mut session: Session, idle_since: Option<i64>) -> Served {
    roll_back(&mut session);
    settle_locks(&session.services, &session.cell).await;
    report_state(&mut session, idle_since, true);
    if session.client.flush().await.is_err() {
        return close_session(session).await;
    }
    if is_isolated(&session) {
        // The node answers the last report by ending the input. It may not have kept a copy of all
        // that the session has left unread.
        while matches!(session.client.read_more().await, Ok(true)) {}
        let mut connection = session.client.take_connection();
        connection.output = connection.take_input();
        let closed = close_session(session).await;
        connection.close().await;
        return closed;
    }
    session.client.mark_detached();
    session.live.ended(session.services.now());
    session.services.activity.remove(session.process_id());
    let connection = session.client.take_connection();
    Served::Detached(connection, take_state(&mut session, idle_since))
}
