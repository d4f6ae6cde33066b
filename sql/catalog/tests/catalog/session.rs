//! A session that gives fixed answers to the system relations and functions.

use std::sync::OnceLock;

use catalog::system::*;
use functions::EvalContext;
use functions::context::NoSession;
use protocol::TableId;
use types::{Datum, Oid, SqlResult};

#[derive(Default)]
pub(crate) struct Session {
    context: NoSession,
    /// The first advisory lock that was requested.
    pub lock_request: OnceLock<AdvisoryRequest>,
}

impl EvalContext for Session {
    functions::forward_eval_context!(context);

    fn is_ascii_locale(&self) -> bool {
        false
    }

    fn check_domain(&self, _domain: Oid, _value: &Datum) -> SqlResult<()> {
        Ok(())
    }

    fn may_read(&self, _relation: types::Oid, _column: i16) -> bool {
        true
    }
}

impl SystemContext for Session {
    fn current_role(&self) -> Oid {
        10
    }
    fn sessions(&self) -> Vec<SessionActivity> {
        vec![SessionActivity {
            database: "postgres".to_owned(),
            user: "admin".to_owned(),
            ..SessionActivity::default()
        }]
    }
    fn settings(&self) -> Vec<SettingRow> {
        vec![SettingRow { name: "work_mem".to_owned(), ..SettingRow::default() }]
    }
    fn prepared_statements(&self) -> Vec<PreparedRow> {
        vec![PreparedRow { parameter_types: vec![23], ..PreparedRow::default() }]
    }
    fn cursors(&self) -> Vec<CursorRow> {
        vec![CursorRow::default()]
    }
    fn stored_bytes(&self, _table: TableId, _index: Option<u16>) -> u64 {
        10_000
    }
    fn estimated_rows(&self, _relation: Oid) -> f64 {
        7.0
    }
    fn next_value(&self, _sequence: Oid) -> SqlResult<i64> {
        Ok(42)
    }
    fn current_value(&self, _sequence: Option<Oid>) -> SqlResult<i64> {
        Ok(41)
    }
    fn set_value(&self, _sequence: Oid, _value: i64, _is_called: bool) -> SqlResult<()> {
        Ok(())
    }
    fn sequence_state(&self, _sequence: Oid) -> SqlResult<(i64, bool)> {
        Ok((41, true))
    }
    fn cancel_session(&self, _process_id: i32) -> SqlResult<bool> {
        Ok(true)
    }
    fn terminate_session(&self, _process_id: i32) -> SqlResult<bool> {
        Ok(true)
    }
    fn advisory_lock(&self, request: catalog::AdvisoryRequest) -> SqlResult<bool> {
        self.lock_request.get_or_init(|| request);
        Ok(request.waits)
    }
    fn advisory_unlock(&self, key: catalog::AdvisoryKey, _is_shared: bool) -> SqlResult<bool> {
        Ok(key.part == 2)
    }
    fn advisory_unlock_all(&self) {}
    fn advisory_locks(&self) -> Vec<catalog::AdvisoryLock> {
        vec![catalog::AdvisoryLock::default()]
    }
    fn blocking_sessions(&self, process_id: i32) -> Vec<i32> {
        vec![process_id + 1]
    }
    fn notify(&self, _channel: &str, _payload: &str) -> SqlResult<()> {
        Ok(())
    }
    fn listening_channels(&self) -> Vec<String> {
        vec!["news".to_owned()]
    }
    fn notification_queue_usage(&self) -> f64 {
        0.0
    }
    fn transaction_status(&self, _transaction: uuid::Uuid) -> SqlResult<String> {
        Ok("committed".to_owned())
    }
    fn transaction_number(&self) -> SqlResult<i64> {
        Ok(1)
    }

    fn has_transaction_number(&self) -> bool {
        true
    }

    fn status_by_number(&self, _number: i64) -> SqlResult<Option<&'static str>> {
        Ok(None)
    }

    fn transaction_id(&self) -> SqlResult<uuid::Uuid> {
        Ok(uuid::Uuid::nil())
    }

    fn bind_stored(
        &self,
        _owner: catalog::bound::Owner<'_>,
        _usage: catalog::bound::Usage,
        _text: &str,
    ) -> Option<catalog::bound::Tree> {
        None
    }

    fn cluster_sessions(&self, process_id: Option<i32>) -> SqlResult<Vec<SessionActivity>> {
        let mut sessions = self.sessions();
        sessions.retain(|session| process_id.is_none_or(|wanted| wanted == session.process_id));
        Ok(sessions)
    }

    fn measure(&self, _table: TableId, _index: Option<u16>) -> SqlResult<Measurement> {
        Ok(Measurement::default())
    }

    fn database_catalog(
        &self,
        _database: Oid,
    ) -> SqlResult<Option<std::sync::Arc<catalog::Catalog>>> {
        Ok(None)
    }

    fn server(&self) -> Option<Server> {
        None
    }

    fn relation_statistics(&self, _relation: Oid) -> Option<RelationStatistics> {
        None
    }

    fn changed_rows(&self, _table: TableId) -> i64 {
        0
    }

    fn large_object_list(
        &self,
        _only: Option<Oid>,
    ) -> SqlResult<Vec<catalog::large_objects::LargeObject>> {
        Ok(Vec::new())
    }

    fn large_object_comments(&self, _only: Option<Oid>) -> SqlResult<Vec<(Oid, String)>> {
        Ok(Vec::new())
    }

    fn large_object_pages(&self, _only: Option<Oid>) -> SqlResult<Vec<Vec<Datum>>> {
        Ok(Vec::new())
    }

    fn extension_host(&self) -> Option<&dyn catalog::extensions::ExtensionHost> {
        None
    }

    fn wait_for_job(&self, _job: i64, _raises: bool) -> SqlResult<bool> {
        Ok(true)
    }

    fn current_row(&self, _cursor: &str, _table: Oid) -> SqlResult<Option<Vec<u8>>> {
        Ok(None)
    }

    fn reset_statistics(&self, _statements: Option<(Oid, Oid, i64)>) {}

    fn reload_configuration(&self) -> bool {
        false
    }

    fn subscription_state(&self, _oid: Oid) -> SqlResult<(catalog::subscriptions::State, i64)> {
        Ok(Default::default())
    }

    fn events(&self) -> SqlResult<Vec<Vec<Datum>>> {
        Ok(Vec::new())
    }

    fn replication_slots(&self) -> SqlResult<Vec<Vec<Datum>>> {
        Ok(Vec::new())
    }

    fn replication_senders(&self) -> SqlResult<Vec<Vec<Datum>>> {
        Ok(Vec::new())
    }

    fn system_rows(&self, _relation: &str) -> Option<Vec<Vec<Datum>>> {
        None
    }
}
