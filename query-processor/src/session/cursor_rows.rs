//! Computes the rows of a cursor, for FETCH and before COMMIT.

use executor::memory::out_of_memory;
use types::SqlResult;

use crate::errors;
use crate::execution::prepared::{BATCH_ROWS, is_planned};
use crate::session::Session;
use crate::session::execute::{next_batch, start_planned};
use crate::session::portal::{Portal, PortalState};

/// When the buffer of a cursor with neither SCROLL nor WITH HOLD exceeds this size, the cursor
/// evicts the rows that it has already passed.
const WINDOW_BYTES: usize = 4 << 20;

/// Runs the cursor's query up to row `last`. Rows before `first` may be evicted.
pub async fn read_rows(
    session: &mut Session,
    portal: &mut Portal,
    first: i64,
    last: i64,
) -> SqlResult<()> {
    let budget = session.services.config.query_memory;
    let buffer = portal.buffer.as_mut().expect("a cursor has rows");
    while buffer.count() < last {
        let running = match std::mem::replace(&mut portal.state, PortalState::Failed) {
            PortalState::Ready if portal.prepared.statement.as_deref().is_some_and(is_planned) => {
                let parameters = std::mem::take(&mut portal.parameters);
                let running =
                    start_planned(session, &portal.prepared, parameters, &portal.formats).await?;
                running.environment.freeze();
                running
            }
            PortalState::Ready => {
                return Err(errors::unsupported("FETCH from the portal of a utility statement"));
            }
            PortalState::Running(running) => running,
            ended @ (PortalState::Finished | PortalState::Completed(_) | PortalState::Failed) => {
                portal.state = ended;
                break;
            }
        };
        let limit = (last - buffer.count()).min(BATCH_ROWS.get() as i64) as usize;
        let (running, step) = next_batch(session, running, limit, buffer.count() as u64).await?;
        buffer.bytes += step.rows.size_bytes();
        buffer.rows.extend(step.rows);
        if buffer.is_window && buffer.bytes > WINDOW_BYTES {
            buffer.evict_before(first);
        } else if !buffer.is_window && buffer.bytes > budget {
            return Err(out_of_memory(budget));
        }
        portal.state = match step.tag {
            Some(_) => PortalState::Finished,
            None => PortalState::Running(running),
        };
    }
    Ok(())
}

/// Before COMMIT, reads the rest of each WITH HOLD cursor. Closes those whose query has failed.
pub async fn finish_held_cursors(session: &mut Session) -> SqlResult<()> {
    while let Some(name) = session.portals.unfinished_held() {
        let Some(mut portal) = session.portals.remove(&name) else { break };
        if matches!(portal.state, PortalState::Failed) {
            session.cell.set_cursor_position(&name, None);
            continue;
        }
        read_rows(session, &mut portal, 1, i64::MAX).await?;
        session.portals.admit(&name, &mut portal)?;
        session.portals.insert(name, portal);
    }
    Ok(())
}
