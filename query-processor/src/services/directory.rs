//! Looks up roles and databases for authentication.

use std::sync::Arc;
use std::time::Duration;

use catalog::privileges::has_database_privilege;
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use session::{DatabaseAccess, Directory, RoleCredentials};
use types::{Oid, SqlError};

use crate::services::Services;

/// How long a login waits for local storage to apply the commits of other nodes. It is longer than
/// a Raft election takes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// A login uses this timeout instead of `CATCH_UP_TIMEOUT` if storage has stalled. Storage has
/// stalled if it did not catch up for the previous login, and its watermark has not advanced since.
const STALLED_TIMEOUT: Duration = Duration::from_millis(500);

/// A [`Directory`] that reads the newest catalog.
pub struct CatalogDirectory {
    services: Arc<Services>,
    /// The watermark at which the latest login stopped waiting for local storage to catch up.
    /// `None` if storage did catch up.
    stalled_at: Arc<Mutex<Option<Timestamp>>>,
}

impl CatalogDirectory {
    pub fn new(services: Arc<Services>) -> CatalogDirectory {
        CatalogDirectory { services, stalled_at: Arc::default() }
    }
}

impl Directory for CatalogDirectory {
    fn catch_up(&self) -> BoxFuture<bool> {
        let (services, stalled_at) = (Arc::clone(&self.services), Arc::clone(&self.stalled_at));
        Box::pin(async move {
            let is_stalled = *stalled_at.lock() == Some(services.storage.watermark());
            let timeout = if is_stalled { STALLED_TIMEOUT } else { CATCH_UP_TIMEOUT };
            // A login reads only the catalog, so it need not wait for writes of other rows.
            let reads = commit::uncertain_reads::UncertainReads::default();
            let snapshot = services.committer.fresh_snapshot_for(Timestamp::ZERO, Some(&reads));
            let is_current = matches!(tokio::time::timeout(timeout, snapshot).await, Ok(Ok(_)));
            *stalled_at.lock() = (!is_current).then(|| services.storage.watermark());
            is_current
        })
    }

    fn role(&self, name: &str) -> BoxFuture<Result<Option<RoleCredentials>, SqlError>> {
        let found = self.services.latest_shared_catalog().map(|catalog| {
            catalog.role_by_name(name).map(|role| RoleCredentials {
                oid: role.oid,
                login: role.login,
                superuser: role.superuser,
                verifier: role.verifier.clone(),
                valid_until: role.valid_until,
                connection_limit: role.connection_limit,
                member_of: catalog
                    .memberships(role.oid)
                    .into_iter()
                    .filter_map(|above| Some(catalog.role(above)?.name.clone()))
                    .collect(),
            })
        });
        Box::pin(std::future::ready(found))
    }

    fn database(
        &self,
        name: &str,
        role: Oid,
    ) -> BoxFuture<Result<Option<DatabaseAccess>, SqlError>> {
        let found = self.services.latest_shared_catalog().map(|catalog| {
            catalog.database_by_name(name).map(|database| DatabaseAccess {
                oid: database.oid,
                accepts_connections: !database.refuses_connections,
                may_connect: has_database_privilege(&catalog, role, database, 'c', false),
                connection_limit: database.connection_limit,
            })
        });
        Box::pin(std::future::ready(found))
    }
}
