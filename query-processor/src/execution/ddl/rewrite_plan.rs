//! Decides whether a table rewrite can run online, as a background job, and builds the plan that
//! this job follows.

use std::sync::Arc;

use catalog::{Column, Descriptor, DescriptorChange, Relation, RelationKind};
use ddl::{DdlEffects, RowWork};
use protocol::TableId;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conversion::Conversion;
use crate::execution::ddl::session_dependence::{
    has_other_formats, needs_statement, table_needs_session,
};
use crate::execution::environment::StatementEnvironment;

/// How an online rewrite converts a table's rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RewritePlan {
    /// The encoded descriptors of the table before (`old`) and after (`new`) the rewrite.
    pub old: Vec<u8>,
    pub new: Vec<u8>,
    /// For each new column, an SQL expression over the old row. `None` keeps the old column's
    /// value.
    pub columns: Vec<Option<String>>,
}

pub fn encoded(relation: Relation) -> Vec<u8> {
    Descriptor::Relation(Box::new(relation)).encode().to_vec()
}

pub fn decoded(bytes: &[u8]) -> SqlResult<Relation> {
    match Descriptor::decode(bytes) {
        Some(Descriptor::Relation(relation)) => Ok(*relation),
        _ => Err(SqlError::new(
            sqlstate::DATA_CORRUPTED,
            "could not decode the table definition of a job",
        )),
    }
}

impl RewritePlan {
    /// Returns the plan for an online rewrite, or `None` if the statement cannot run online. To run
    /// online, the statement must convert the rows of one ordinary table and need no other work on
    /// rows. Also, a row must get the same key every time that it is converted.
    pub fn of(
        environment: &StatementEnvironment,
        effects: &DdlEffects,
    ) -> SqlResult<Option<RewritePlan>> {
        let mut rewritten = None;
        for work in &effects.work {
            match work {
                RowWork::Rewrite { old, columns, .. } if rewritten.is_none() => {
                    rewritten = Some((old, columns));
                }
                // These validations do not prevent an online rewrite, because the rewrite job
                // checks the constraints as it copies each row.
                RowWork::ValidateCheck { .. } | RowWork::ValidateNotNull { .. } => {}
                RowWork::FreshTable { .. } | RowWork::DropRows { .. } => {}
                _ => return Ok(None),
            }
        }
        let Some((old, columns)) = rewritten else { return Ok(None) };
        let mut new = None;
        for change in &effects.changes {
            match change {
                DescriptorChange::Put(Descriptor::Relation(one)) if one.oid == old.oid => {
                    new = Some(&**one);
                }
                _ => return Ok(None),
            }
        }
        let Some(new) = new else { return Ok(None) };
        let is_plain = new.kind == RelationKind::Table
            && !new.is_temporary()
            && !new.is_partitioned()
            && new.partition.is_none()
            && !new.indexes.iter().any(|index| index.is_vector());
        if !is_plain || depends_on_session(environment, old, new, columns) {
            return Ok(None);
        }
        // Return `None` if an earlier action of the same ALTER TABLE added a column. In that case
        // `old` includes the column and the conversion expressions may refer to it, but the stored
        // rows do not have it.
        let Some(before) = environment.catalog.relation(old.oid) else { return Ok(None) };
        if before.columns.len() != old.columns.len() {
            return Ok(None);
        }
        let after = Arc::new(new.clone());
        let conversion = Conversion::new(environment, before, &after, columns)?;
        if !conversion.keeps_keys()
            || conversion.expressions().any(|expression| needs_statement(environment, expression))
            || table_needs_session(environment, &after)?
        {
            return Ok(None);
        }
        let (old, new) = (encoded((**before).clone()), encoded(new.clone()));
        Ok(Some(RewritePlan { old, new, columns: columns.clone() }))
    }

    pub fn table(&self) -> SqlResult<Oid> {
        Ok(decoded(&self.old)?.oid)
    }

    /// The table id under which the converted rows are stored.
    pub fn new_table(&self) -> SqlResult<TableId> {
        Ok(decoded(&self.new)?.table_id)
    }
}

/// Whether the converted column values may depend on settings that the session has changed. This
/// matters because a background job runs with the default settings.
fn depends_on_session(
    environment: &StatementEnvironment,
    old: &Relation,
    new: &Relation,
    columns: &[Option<String>],
) -> bool {
    use types::oid::{BOOL, BPCHAR, INT2, INT4, INT8, NUMERIC, TEXT, UUID, VARCHAR};
    const UNAFFECTED: [Oid; 9] = [BOOL, BPCHAR, INT2, INT4, INT8, NUMERIC, TEXT, UUID, VARCHAR];
    let is_plain_cast = |((old, new), sql): ((&Column, &Column), &Option<String>)| {
        sql.as_ref().is_none_or(|sql| {
            *sql == catalog::quote_identifier(&old.name)
                && UNAFFECTED.contains(&old.type_oid)
                && UNAFFECTED.contains(&new.type_oid)
        })
    };
    !old.columns.iter().zip(&new.columns).zip(columns).all(is_plain_cast)
        && has_other_formats(environment)
}
