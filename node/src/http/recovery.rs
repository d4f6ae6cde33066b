//! The HTTP route of `quorate cluster recover`.
//!
//! ```text
//! POST /api/v1/recovery     {"lost":[1,2],"allow_data_loss":false}
//! ```
//!
//! The response is a plan for recovering from the loss of the nodes in `lost`. If the plan may lose
//! data and `allow_data_loss` is true, the node also starts the recovery.

use std::sync::Arc;

use admin::api::{RECOVERY_PATH, RecoveryRequest};
use archive::WallTime;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use data_directory::recovery::preview::{Preview, preview};
use data_directory::recovery::{Order, Recovery};
use membership::{Member, Role};
use query_processor::jobs::lost_ids::{self, Cause, Reached, Skip, Summary};

struct RecoveryState {
    member: Arc<Member>,
    recovery: Arc<Recovery>,
}

pub fn router(member: Arc<Member>, recovery: Arc<Recovery>) -> Router {
    let state = Arc::new(RecoveryState { member, recovery });
    Router::new().route(RECOVERY_PATH, post(handle)).with_state(state)
}

/// `None` if this node cannot read the catalog, which must not prevent a recovery.
async fn preview_skip(member: &Member, skip: Skip) -> Option<Summary> {
    let membership = member.membership();
    if membership.get(membership.node_id())?.role == Role::Witness {
        return None;
    }
    let storage = member.storage().clone();
    let preview = move || lost_ids::preview_stored(&*storage, skip, &Reached::default());
    runtime::spawn_blocking(preview).await.ok()?.ok()
}

async fn execute(state: &RecoveryState, request: RecoveryRequest) -> Result<Preview, String> {
    let RecoveryRequest { lost, allow_data_loss, keep_later_commits, skip_sequences } = request;
    let mut plan = preview(&state.member, &lost).await?;
    let Some(loss) = &mut plan.data_loss else { return Ok(plan) };
    let window_seconds = WallTime::now().seconds_since(loss.complete_until);
    let skip = Skip::new(Cause::QuorumRecovery, window_seconds, skip_sequences);
    if let Some(skip) = skip {
        loss.skipped_ids = preview_skip(&state.member, skip).await;
    }
    if allow_data_loss {
        let nodes = state.member.membership().nodes().into_iter();
        let survivors = nodes.filter(|one| plan.survivors.contains(&one.node));
        let survivors = survivors.map(|one| (one.node, one.node_addr)).collect();
        tracing::warn!(?plan, "recovery accepted");
        state.recovery.begin(Order { lost, survivors, keep_later_commits, skip })?;
    }
    Ok(plan)
}

async fn handle(State(state): State<Arc<RecoveryState>>, body: String) -> (StatusCode, String) {
    let request = match serde_json::from_str(&body) {
        Ok(request) => request,
        Err(error) => return (StatusCode::BAD_REQUEST, format!("invalid request: {error}")),
    };
    match execute(&state, request).await {
        Ok(plan) => (StatusCode::OK, serde_json::to_string(&plan).expect("plain data")),
        Err(reason) => (StatusCode::CONFLICT, reason),
    }
}
