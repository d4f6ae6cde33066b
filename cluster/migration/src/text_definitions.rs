//! A job that *binds* the definitions that are stored only as SQL text: it resolves their names,
//! and stores the trees. It also logs the indexes that need REINDEX. Release 0.1.0 stored all
//! definitions as text, and releases up to 0.6.0 some `BEGIN ATOMIC` bodies.
//!
//! Every node runs this job. Each batch is an ordinary transaction, so if two nodes race, one
//! commits and the other finds nothing left to do. Unbound definitions keep working, so the job may
//! stop at any point. It takes no table locks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use functions::EvalContext;
use query_processor::Services;
use query_processor::inspection::job_record::{self, State};
use query_processor::inspection::{SystemSession, write_descriptors};
use types::{Oid, SqlResult};

const RETRY: Duration = Duration::from_secs(1);
/// After the catalog has been migrated, it is checked this often for further text definitions.
const RECHECK: Duration = Duration::from_mins(10);
const BATCH_DESCRIPTORS: usize = 100;
/// The settings that affect how the SQL text of a stored definition is interpreted.
const SETTINGS: [&str; 4] = ["timezone", "datestyle", "intervalstyle", "search_path"];

/// Starts the job. It runs until `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn_job(async move {
        let (mut migrator, mut pause) = (Migrator::default(), RETRY);
        loop {
            tokio::time::sleep(pause).await;
            let Some(services) = weak.upgrade() else { return };
            pause = match migrator.round(&services).await {
                Ok(true) => RECHECK,
                Ok(false) => RETRY,
                Err(error) => {
                    migrator.warn(format!("catalog migration failed and will be retried: {error}"));
                    RECHECK.min(pause * 2)
                }
            };
        }
    });
}

#[derive(Default)]
struct Migrator {
    logged: BTreeSet<String>,
    /// The databases that may have definitions in the old format.
    unchecked: BTreeSet<Oid>,
}

impl Migrator {
    fn warn(&mut self, message: String) {
        if !self.logged.contains(&message) {
            tracing::warn!("{message}");
            self.logged.insert(message);
        }
    }

    /// Makes one pass over the unchecked databases. Returns true if no definition was left to bind.
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<bool> {
        // A schema change job holds its own copy of its table's descriptor, which would not be
        // migrated.
        if services.node.is_standby()
            || job_record::all(services)?.iter().any(|job| job.state == State::Running)
        {
            return Ok(false);
        }
        services.with_relations(|all| self.unchecked.append(&mut all.outdated_databases))?;
        for oid in self.unchecked.clone() {
            let pin = services.storage.pin_snapshot(services.storage.watermark());
            let tau = services.storage.watermark();
            if services.catalog_at(tau)?.database_by_oid(oid).is_none() {
                self.unchecked.remove(&oid);
                continue;
            }
            let (catalog, mut is_done) = (services.visit_catalog(oid, tau)?, true);
            drop(pin);
            let database = catalog.own_database().map_or("", |database| &database.name);
            for (role, descriptors) in ddl::unmigrated(&catalog) {
                let session = owner_session(services, &catalog, role).await?;
                for batch in Vec::from_iter(descriptors).chunks(BATCH_DESCRIPTORS) {
                    is_done &= self.migrate(&session, database, batch.to_vec()).await?;
                }
            }
            for table in catalog.relations() {
                for index in &table.indexes {
                    if let Some(reason) = ddl::recorded_reindex_reason(table, index) {
                        let index = &index.name;
                        self.warn(format!(
                            "index {index:?} in database {database:?} needs REINDEX: {reason}"
                        ));
                    }
                }
            }
            if is_done {
                self.unchecked.remove(&oid);
            }
        }
        Ok(self.unchecked.is_empty())
    }

    /// Converts the stored definitions of the objects in `batch` to the current format, in one
    /// transaction. Returns true if none needed a change.
    async fn migrate(
        &mut self,
        session: &SystemSession,
        database: &str,
        mut batch: Vec<Oid>,
    ) -> SqlResult<bool> {
        let environment = session.begin().await?;
        let context = Arc::clone(&environment);
        let work = move || {
            let catalog = &context.catalog;
            batch.retain(|oid| {
                catalog.check_writable(*oid, catalog.descriptor(*oid).as_ref()).is_ok()
            });
            let migration = ddl::migrate(&*context, &batch);
            write_descriptors(&context, &migration.changes).map(|()| migration)
        };
        let migration = session.run(work).await?;
        for (object, error) in migration.failures {
            self.warn(format!(
                "cannot bind a definition of object {object} in database {database:?}: {error}"
            ));
        }
        let objects = migration.changes.len();
        // After a conflict or an unknown outcome, the next round retries the remaining objects.
        if objects > 0 && session.commit(&environment).await.is_ok() {
            tracing::info!(database, objects, "migrated stored definitions");
        }
        Ok(objects == 0)
    }
}

/// Opens an internal session as `role`, the owner of an object, with the settings that a new
/// connection of that role would have. Parsing a constant in the object's definition may evaluate a
/// domain's CHECK constraint, which must run with only the owner's privileges.
async fn owner_session(
    services: &Arc<Services>,
    catalog: &Catalog,
    role: Oid,
) -> SqlResult<SystemSession> {
    let session = SystemSession::with_role(services, catalog, role)?;
    let environment = session.begin().await?;
    let database = catalog.own_database().into_iter();
    let in_database =
        database.clone().flat_map(|one| &one.role_settings).filter(|one| one.0 == role);
    let settings = services
        .config
        .settings
        .iter()
        .chain(database.flat_map(|database| &database.settings))
        .chain(catalog.role(role).into_iter().flat_map(|role| &role.settings))
        .chain(in_database.flat_map(|one| &one.1));
    for (name, value) in
        settings.filter(|(name, _)| SETTINGS.contains(&name.to_lowercase().as_str()))
    {
        environment.set_setting(name, value, false)?;
    }
    Ok(session)
}
