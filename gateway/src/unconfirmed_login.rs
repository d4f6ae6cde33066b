//! Logins on a node that cannot confirm that its roles and databases are current, as when it has no quorum.
//!
//! Stale reads must stay available there, so the login is decided by what the node knows. It is checked again when the
//! node has caught up, and the session is terminated if its credentials have changed.

use std::time::Duration;

use session::{Directory, RoleCredentials, SessionHandle, StopReason};
use types::{SqlError, sqlstate};

use crate::error::{Ended, fatal};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What a login was decided on.
pub struct Login {
    pub user: String,
    pub database: String,
    pub role: RoleCredentials,
}

impl Login {
    /// Resolves once the login is confirmed or its session is told to end.
    pub async fn confirm(&self, directory: &dyn Directory, session: &SessionHandle) {
        while !directory.catch_up().await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if !matches!(self.is_still_valid(directory).await, Ok(true)) {
            session.stop(StopReason::Terminate);
        }
    }

    async fn is_still_valid(&self, directory: &dyn Directory) -> Result<bool, SqlError> {
        let role = directory.role(&self.user).await?;
        let terms = directory.database(&self.database, self.role.oid).await?;
        Ok(role.as_ref() == Some(&self.role)
            && terms.is_some_and(|terms| terms.accepts_connections && terms.may_connect))
    }
}

/// A refusal that a newer catalog might not give becomes one that clients retry.
pub fn retryable(ended: Ended) -> Ended {
    const FROM_CATALOG: [&str; 4] = [
        sqlstate::INVALID_PASSWORD,
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
        sqlstate::INVALID_CATALOG_NAME,
        sqlstate::INSUFFICIENT_PRIVILEGE,
    ];
    match ended {
        Ended::Fatal(error) if FROM_CATALOG.contains(&error.sqlstate()) => {
            fatal(sqlstate::CANNOT_CONNECT_NOW, "could not verify the login: no quorum")
                .detail(format!("By this node's last known state: {}.", error.message()))
                .into()
        }
        other => other,
    }
}
