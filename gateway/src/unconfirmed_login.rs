//! Logins on a node that cannot confirm that its roles and databases are current, as when it has no
//! quorum.
//!
//! Stale reads must stay available on such a node, so the login is checked against its local
//! catalog. It is checked again when the node has caught up, and the session is terminated if its
//! credentials have changed.

use std::time::Duration;

use session::{Directory, RoleCredentials, SessionHandle, StopReason};
use types::{SqlError, sqlstate};

use crate::error::{ConnectionError, fatal};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The user, database and credentials of a login that was accepted while this node's catalog may
/// have been out of date. The login is checked again later.
pub struct Login {
    pub user: String,
    pub database: String,
    pub role: RoleCredentials,
}

impl Login {
    /// Waits until this node's catalog is up to date, and terminates the session if the login is no
    /// longer valid.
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

/// Turns a rejection that may be due to a stale catalog into 57P03, which clients retry.
pub fn retryable(ended: ConnectionError) -> ConnectionError {
    const FROM_CATALOG: [&str; 4] = [
        sqlstate::INVALID_PASSWORD,
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
        sqlstate::INVALID_CATALOG_NAME,
        sqlstate::INSUFFICIENT_PRIVILEGE,
    ];
    match ended {
        ConnectionError::Fatal(error) if FROM_CATALOG.contains(&error.sqlstate()) => {
            fatal(sqlstate::CANNOT_CONNECT_NOW, "could not verify the login: no quorum")
                .detail(format!("By this node's last known state: {}.", error.message()))
                .into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::atomic::{AtomicU32, Ordering};

    use protocol::journal::BoxFuture;
    use session::{CancelKey, CancelRegistry, DatabaseAccess};

    use super::*;

    fn role(verifier: &str) -> RoleCredentials {
        RoleCredentials {
            oid: 1,
            login: true,
            superuser: false,
            verifier: Some(verifier.to_owned()),
            valid_until: None,
            connection_limit: -1,
            member_of: Vec::new(),
        }
    }

    /// A fake directory of roles that lags behind. It returns the old password until `catch_up` has
    /// been called three times.
    struct Lagging {
        attempts: AtomicU32,
        present: Option<RoleCredentials>,
        may_connect: bool,
    }

    impl Directory for Lagging {
        fn catch_up(&self) -> BoxFuture<bool> {
            Box::pin(ready(self.attempts.fetch_add(1, Ordering::Relaxed) >= 2))
        }

        fn role(&self, _: &str) -> BoxFuture<Result<Option<RoleCredentials>, SqlError>> {
            let is_current = self.attempts.load(Ordering::Relaxed) > 2;
            Box::pin(ready(Ok(if is_current { self.present.clone() } else { Some(role("old")) })))
        }

        fn database(&self, _: &str, _: u32) -> BoxFuture<Result<Option<DatabaseAccess>, SqlError>> {
            let may_connect = self.may_connect;
            let terms = DatabaseAccess {
                oid: 5,
                accepts_connections: true,
                may_connect,
                connection_limit: None,
            };
            Box::pin(ready(Ok(Some(terms))))
        }
    }

    /// The session is terminated if the role's password has changed, if the role was dropped, or if
    /// it may no longer connect.
    #[tokio::test(start_paused = true)]
    async fn session_ends_if_its_login_used_outdated_credentials() {
        for (present, may_connect, expected) in [
            (Some(role("old")), true, StopReason::None),
            (Some(role("old")), false, StopReason::Terminate),
            (Some(role("new")), true, StopReason::Terminate),
            (None, true, StopReason::Terminate),
        ] {
            let session =
                CancelRegistry::default().register(1, CancelKey(Vec::new())).expect("free");
            let login =
                Login { user: "ann".to_owned(), database: "d".to_owned(), role: role("old") };
            login
                .confirm(&Lagging { attempts: AtomicU32::new(0), present, may_connect }, &session)
                .await;
            assert_eq!(session.stop_reason(), expected);
        }
    }
}
