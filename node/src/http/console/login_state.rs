//! Collects everything on which the gateway's answer to a console's login depends.
//!
//! This module decides nothing. The console compares two states, and logs in again if they differ.

use std::hash::{DefaultHasher, Hash, Hasher};

use gateway::HbaRules;
use gateway::hba::LoginAttempt;
use query_processor::services::micros_of;
use session::{Directory, RoleCredentials};
use web_console::{Credentials, LoginState};

use crate::http::NodeStatus;

pub async fn read(
    status: &NodeStatus,
    directory: &dyn Directory,
    credentials: &Credentials,
) -> Result<LoginState, String> {
    // Without a quorum, the roles that this node last knew apply, as they do to a login.
    directory.catch_up().await;
    let role = directory.role(&credentials.user).await;
    let role = role.map_err(|error| error.message().to_owned())?;
    let Some(RoleCredentials {
        oid,
        login: true,
        verifier,
        valid_until,
        member_of,
        superuser: _,
        connection_limit: _,
    }) = role
    else {
        return Ok(LoginState { role: None, has_valid_token: false, conditions: 0 });
    };
    let now = micros_of(runtime::clock::machine_time());
    let has_expired = valid_until.is_some_and(|until| now >= until);
    let rules = status.access.client_access().rules;
    let has_valid_token = has_valid_token(status, &rules, credentials, &member_of).await;
    let conditions = (format!("{rules:?}"), &member_of, has_expired);
    Ok(LoginState {
        role: Some(digest(&(oid, verifier))),
        has_valid_token,
        conditions: digest(&conditions),
    })
}

/// Whether a token rule applies, and the token has neither expired nor lost its key.
async fn has_valid_token(
    status: &NodeStatus,
    rules: &HbaRules,
    credentials: &Credentials,
    member_of: &[String],
) -> bool {
    let Credentials { user, password, database, browser } = credentials;
    let attempt = LoginAttempt { address: browser.ip(), database, user, member_of };
    let rule = rules.find_match(attempt).and_then(|(_, rule)| rule.token.as_ref());
    let (Some(rule), Some(token)) = (rule, password) else { return false };
    status.access.tokens.verify(&rule.policy, token.as_bytes()).await.is_ok()
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
