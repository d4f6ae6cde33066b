//! Implements [`EvalContext`], through which built-in functions reach the session and the catalog.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use catalog::{Catalog, row_security};
use commit::snapshots::snapshot_name;
use functions::EvalContext;
use functions::context::{BoundType, Formats};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::execution::effects;
use crate::execution::environment::StatementEnvironment;
use crate::execution::identity;
use crate::execution::identity::set_in_function;
use crate::execution::large_objects;
use crate::execution::locking::collection;
use crate::execution::plan_cache::reads::note;
use crate::execution::privileges::run_as_owner;
use crate::execution::session_cell::CurrentRole;
use crate::execution::transaction_modes::{change_transaction_mode, note_requested_isolation};
use crate::logical::{feed, replay};
use crate::settings;

/// The number of composite types whose field names each thread caches.
const RECENT_TYPES: usize = 13;

/// The field names of a composite type in one version of the catalog. Converting rows to JSON needs
/// them for each row.
struct FieldNames {
    catalog: Weak<Catalog>,
    type_oid: Oid,
    names: Arc<[String]>,
}

thread_local! {
    static FIELD_NAMES: RefCell<[Option<FieldNames>; RECENT_TYPES]> =
        const { RefCell::new([const { None }; RECENT_TYPES]) };
}

/// The role and search path that a change of settings has given to a running statement.
fn changed_role(environment: &StatementEnvironment) -> Option<&CurrentRole> {
    environment.formats.role().filter(|_| !environment.role.is_fixed())
}

impl EvalContext for StatementEnvironment {
    fn formats(&self) -> &Formats {
        &self.formats
    }

    fn transaction_time(&self) -> i64 {
        note(|reads| reads.clock = true);
        self.times.transaction()
    }

    fn statement_time(&self) -> i64 {
        note(|reads| reads.clock = true);
        self.times.statement()
    }

    fn clock_time(&self) -> i64 {
        self.services.now()
    }

    fn random(&self) -> u64 {
        self.session.random()
    }

    fn set_seed(&self, seed: f64) -> SqlResult<()> {
        self.session.set_seed(seed);
        Ok(())
    }

    fn current_user(&self) -> String {
        changed_role(self).map_or(self.role.name(), |role| &role.name).to_string()
    }

    fn session_user(&self) -> String {
        catalog::scope::role_name(&self.catalog, self.session.session_user())
    }

    fn current_database(&self) -> String {
        self.session.database()
    }

    fn search_path(&self, with_implicit: bool) -> Vec<String> {
        let own = changed_role(self).map_or(self.role.search_path(), |role| &role.search_path);
        let path = match with_implicit {
            true => self.catalog.complete_path(own),
            false => own.to_vec(),
        };
        path.iter()
            .filter_map(|oid| self.catalog.schema(*oid).map(|schema| schema.name.clone()))
            .collect()
    }

    fn setting(&self, name: &str) -> SqlResult<Option<String>> {
        // Planning reads a custom setting only for an estimate.
        if !name.contains('.') {
            self.note_setting(name);
        }
        Ok(self.session.with_settings(|settings| settings.show(name).ok()))
    }

    fn set_setting(&self, name: &str, value: &str, is_local: bool) -> SqlResult<String> {
        if identity::is_identity(name) {
            set_in_function(&self.catalog, &self.session, &self.role, name, value, is_local)?;
            self.follow_settings();
            return Ok(value.to_owned());
        }
        let superuser = self.is_superuser();
        let value = self.session.with_settings(|settings| settings.completed(name, value));
        let (name, value) = settings::Settings::check(name, &value, superuser)?;
        let is_mode = change_transaction_mode(&self.transaction, &name, &value)?;
        note_requested_isolation(&self.session, &name, &value);
        self.session.set_within_limits(&name, value.clone(), is_local || is_mode)?;
        self.follow_settings();
        Ok(self.session.with_settings(|settings| settings.show(&name)).unwrap_or(value))
    }

    fn backend_pid(&self) -> i32 {
        self.interrupts.process_id()
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        // `is_check_due` counts calls, which is too slow for a function that sleeps between them.
        limits::check();
        if self.interrupts.is_check_due() {
            return self.check_interrupts_now();
        }
        Ok(())
    }

    fn before_sleep(&self) -> SqlResult<()> {
        collection::confirm(self)
    }

    fn catalog_function(&self, name: &str, arguments: &[Datum]) -> SqlResult<Datum> {
        note(|reads| reads.whole_catalog = true);
        if name == "pg_trigger_depth" {
            return Ok(Datum::Int4(self.calls.trigger_depth()));
        }
        if name == "system_user" {
            return Ok(self.session.audit.identity().map_or(Datum::Null, Datum::text));
        }
        if name == "pg_export_snapshot" {
            self.transaction.fix_snapshot();
            return Ok(Datum::text(snapshot_name(self.snapshot())));
        }
        effects::call(self, (name, arguments), || {
            if large_objects::calls::implements(name) {
                return large_objects::calls::call(self, name, arguments);
            }
            if replay::implements(name) {
                return replay::call(self, name, arguments);
            }
            feed::calls::call(self, name, arguments)
                .unwrap_or_else(|| catalog::call_function(&self.catalog, self, name, arguments))
        })
    }

    fn catalog_set_function(&self, name: &str, arguments: &[Datum]) -> SqlResult<Vec<Row>> {
        note(|reads| reads.whole_catalog = true);
        effects::call_set(self, (name, arguments), || {
            feed::calls::call_set(self, name, arguments)
                .unwrap_or_else(|| catalog::call_set_function(&self.catalog, self, name, arguments))
        })
    }

    fn query(&self, sql: &str) -> SqlResult<(Vec<Oid>, Vec<Row>)> {
        note(|reads| reads.has_effects = true);
        crate::execution::routines::statements::query(self, sql)
    }

    fn call_routine(&self, call: &functions::RoutineCall<'_>) -> SqlResult<Vec<Row>> {
        note(|reads| reads.has_effects = true);
        crate::execution::routines::call(self, call).inspect(|_| self.follow_settings())
    }

    fn object_by_name(&self, reg_type: Oid, text: &str) -> SqlResult<Oid> {
        let found = catalog::object_by_name(&self.catalog, self, reg_type, text);
        note(|reads| reads.object(reg_type, text, found.as_ref().ok().copied()));
        found
    }

    fn object_name(&self, reg_type: Oid, object: Oid) -> Option<String> {
        note(|reads| reads.whole_catalog = true);
        catalog::object_name(&self.catalog, self, reg_type, object)
    }

    fn user_type_input(&self, type_oid: Oid, text: &str) -> SqlResult<Datum> {
        note(|reads| reads.whole_catalog |= self.enum_labels(type_oid).is_none());
        catalog::user_values::read_value(&self.catalog, self, type_oid, text)
    }

    fn user_type_receive(&self, type_oid: Oid, bytes: &[u8]) -> SqlResult<Datum> {
        catalog::user_values::receive_value(&self.catalog, self, type_oid, bytes)
    }

    fn domain_modifier(&self, domain: Oid) -> i32 {
        catalog::user_values::under_domain(&self.catalog, domain, -1).1
    }

    fn check_domain(&self, domain: Oid, value: &Datum) -> SqlResult<()> {
        note(|reads| reads.has_effects = true);
        let check =
            self.caches.domain_check(domain, || planner::bind_domain_check(domain, self))?;
        let owner = self.catalog.user_type(domain).map(|domain| domain.owner);
        run_as_owner::evaluate(self, owner, |context| {
            crate::execution::expressions::value(&check, std::slice::from_ref(value), context)
                .map(drop)
        })
    }

    fn enum_labels(&self, type_oid: Oid) -> Option<Vec<(String, f32)>> {
        catalog::user_values::enum_labels(&self.catalog, type_oid)
    }

    fn type_layout(&self, type_oid: Oid) -> Option<functions::context::TypeLayout> {
        note(|reads| reads.row_type(&self.catalog, type_oid));
        catalog::user_values::layout(&self.catalog, type_oid)
    }

    fn text_search_mappings(
        &self,
        configuration: Oid,
    ) -> Option<functions::bodies::text_search::Mappings> {
        self.catalog.text_search_object(configuration)?.mappings().cloned()
    }

    fn text_search_dictionary(
        &self,
        dictionary: Oid,
    ) -> Option<functions::bodies::text_search::Dictionary> {
        self.catalog.text_search_object(dictionary)?.dictionary()
    }

    fn range_bounds(&self, type_oid: Oid) -> Option<BoundType> {
        catalog::ranges::bound_type(&self.catalog, type_oid)
    }

    fn names_of_row(
        &self,
        type_oid: Oid,
        row: &[(Oid, Datum)],
    ) -> SqlResult<Option<Arc<[String]>>> {
        let returned = &self.session.returned_records;
        if functions::record_shapes::has_mixed_names(type_oid) {
            let known = returned.type_of(row).map(functions::record_shapes::identifier);
            let known = known.filter(|ty| *ty != type_oid).ok_or_else(|| {
                let message = "records with different field names cannot be combined here";
                SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                    .hint("Convert each record before the UNION, VALUES, CASE, COALESCE or ARRAY.")
            })?;
            return Ok(self.field_names(known));
        }
        if type_oid != types::oid::RECORD || row.is_empty() || !returned.has_named_rows() {
            return Ok(self.field_names(type_oid));
        }
        let known = returned.type_of(row);
        if known.is_none() && !returned.may_have_had_names(row) {
            return Ok(None);
        }
        let ty = known.ok_or_else(|| {
            SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "the field names of this record are not known",
            )
            .hint("Give the function that returns it OUT parameters, or a column definition list.")
        })?;
        Ok(self.field_names(functions::record_shapes::identifier(ty)))
    }

    fn field_names(&self, type_oid: Oid) -> Option<Arc<[String]>> {
        note(|reads| reads.row_type(&self.catalog, type_oid));
        if let Some(names) = functions::record_shapes::names(type_oid) {
            return Some(names);
        }
        FIELD_NAMES.with_borrow_mut(|recent| {
            let slot = &mut recent[type_oid as usize % RECENT_TYPES];
            let is_current = |known: &FieldNames| {
                known.type_oid == type_oid && known.catalog.as_ptr() == Arc::as_ptr(&self.catalog)
            };
            if !slot.as_ref().is_some_and(is_current) {
                let fields = catalog::user_values::composite_fields(&self.catalog, type_oid)?;
                let names = fields.into_iter().map(|(name, ..)| name).collect();
                *slot =
                    Some(FieldNames { catalog: Arc::downgrade(&self.catalog), type_oid, names });
            }
            slot.as_ref().map(|known| Arc::clone(&known.names))
        })
    }

    fn may_read(&self, relation: Oid, column: i16) -> bool {
        let Some(relation) = self.catalog.relation(relation) else { return true };
        let (catalog, role) = (&self.catalog, self.role.oid());
        // If row-level security applies, the row may be hidden from this role, so an error must not
        // show its values.
        if row_security::enforced(catalog, relation, role).is_some() {
            return false;
        }
        catalog::privileges::has_column_privilege(catalog, role, relation, column, 'r', false)
    }

    fn notice(&self, notice: SqlError) {
        note(|reads| reads.has_effects = true);
        self.session.notice(notice);
    }

    /// The binder chooses the variant of a function for the locale `C`, also if that is the
    /// database's locale.
    fn is_ascii_locale(&self) -> bool {
        false
    }
}
