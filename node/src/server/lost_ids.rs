//! Connects a node to the skip of the ids that lost commits may have used: at the first start after
//! a restore, a quorum recovery or a WAL reset, and for a failover.

use std::sync::Arc;
use std::time::Duration;

use commit::{new_commit_id, request_at};
use data_directory::lost_ids::LostIds;
use exit::Exit;
use membership::{Member, Role};
use protocol::adjudication::Commit;
use protocol::storage::ReadStorage;
use protocol::transaction::{Outcome, Refusal};
use query_processor::Services;
use query_processor::jobs::lost_ids::{self, Reached, Skip, Summary};
use replication::WriteFence;
use replication::service::IdSkipper;

use super::Server;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Commits the skip that the data directory asks for, if any. Must run before the node serves SQL.
pub(super) async fn request(server: &Server) -> Result<Option<LostIds>, Exit> {
    let Some(lost) = LostIds::read(&server.directory.path)? else { return Ok(None) };
    // A witness cannot read the request's row. Every other survivor makes the same request.
    while server.directory.identity.role != Role::Witness
        && let Err(reason) = commit_request(&server.member, lost.skip).await
    {
        tracing::info!(reason, "could not request the skip of lost ids; retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(Some(lost))
}

async fn commit_request(member: &Member, skip: Skip) -> Result<(), String> {
    let storage = member.storage();
    let now = member.clock().now().latest;
    storage.wait_for(now).await.map_err(|error| error.to_string())?;
    let tau = storage.watermark();
    let write = skip.request(&**storage, tau).map_err(|error| error.to_string())?;
    let Some(write) = write else { return Ok(()) };
    let commits = WriteFence::new(member.commits().clone(), storage.clone());
    match commits.commit(request_at(new_commit_id(now), tau, vec![write])).await {
        Outcome::Committed { tau_commit } => {
            storage.wait_for(tau_commit).await.map_err(|error| error.to_string())
        }
        // A standby has lost no ids: it gets the commits from its primary again.
        Outcome::Refused(Refusal::ReadOnly) => Ok(()),
        Outcome::Refused(refusal) => Err(format!("{refusal:?}")),
        Outcome::Unknown { reason } => Err(reason),
    }
}

/// Carries out the requested skip. If that fails, the job workers do it, unless they would lack the
/// positions in `reached`.
pub(super) async fn finish(services: &Arc<Services>, reached: &Reached) -> Result<(), Exit> {
    match lost_ids::finish(services, reached).await {
        Ok(()) => {}
        Err(error) if *reached == Reached::default() => {
            tracing::warn!(%error, "could not skip the ids of lost commits yet");
        }
        Err(error) => return Err(Exit::failure(format!("could not skip the lost ids: {error}"))),
    }
    Ok(())
}

pub(super) struct Skipper(pub Arc<Services>);

impl IdSkipper for Skipper {
    fn preview(&self, skip: Skip) -> Result<Summary, String> {
        let summary = lost_ids::preview_stored(&*self.0.storage, skip, &Reached::default());
        summary.map_err(|error| error.to_string())
    }

    fn wake(&self) {
        lost_ids::wake(&self.0);
    }
}
