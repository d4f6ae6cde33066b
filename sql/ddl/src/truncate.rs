//! TRUNCATE: gives tables, their descendants and the tables that reference them new, empty storage.

use std::collections::BTreeSet;

use catalog::privileges::has_relation_privilege;
use catalog::{Relation, RelationKind};
use syntax::ast::{DropBehavior, RelationName, SequenceOption, Truncate};
use types::{Oid, SqlResult, sqlstate};

use crate::inheritance::wrong_type;
use crate::run::{Run, error, unsupported};

impl Run<'_> {
    pub fn truncate(&mut self, truncate: &Truncate) -> SqlResult<()> {
        self.tag("TRUNCATE TABLE");
        let (mut tables, mut seen) = (Vec::new(), BTreeSet::new());
        for name in &truncate.tables {
            tables.extend(self.truncated(name)?.into_iter().filter(|oid| seen.insert(*oid)));
        }
        self.done.locks.named.extend(&tables);
        let mut next = 0;
        while let Some(table) = tables.get(next).copied() {
            next += 1;
            for (child, _) in self.catalog.foreign_keys_into(table) {
                if !seen.insert(child.oid) {
                    continue;
                }
                let (name, referenced) = (&child.name, self.known_relation(table)?);
                if truncate.behavior == DropBehavior::Restrict {
                    return Err(unsupported(
                        "cannot truncate a table referenced in a foreign key constraint",
                    )
                    .detail(format!("Table \"{name}\" references \"{}\".", referenced.name))
                    .hint(format!(
                        "Truncate table \"{name}\" at the same time, or use TRUNCATE ... CASCADE."
                    )));
                }
                let message = format!("truncate cascades to table \"{name}\"");
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                self.require_truncate(&child)?;
                tables.push(child.oid);
            }
        }
        for table in tables {
            self.replace_rows(table)?;
            if truncate.restart_identity {
                for sequence in self.owned_sequences(table) {
                    self.require_relation_owner(&*self.known_relation(sequence)?)?;
                    self.set_sequence_options(sequence, &[SequenceOption::Restart(None)])?;
                }
            }
        }
        Ok(())
    }

    /// The tables that one name stands for. Only the named one needs the privilege.
    fn truncated(&self, name: &RelationName) -> SqlResult<Vec<Oid>> {
        let table = self.relation_elsewhere(&name.name)?;
        if table.kind != RelationKind::Table {
            return wrong_type(format!("\"{}\" is not a table", table.name));
        }
        self.require_truncate(&table)?;
        if name.only && table.is_partitioned() {
            let hint =
                "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.";
            let message = "cannot truncate only a partitioned table";
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message).hint(hint));
        }
        Ok(if name.only { vec![table.oid] } else { self.catalog.with_descendants(table.oid) })
    }

    fn require_truncate(&self, table: &Relation) -> SqlResult<()> {
        if has_relation_privilege(&self.catalog, self.role(), table, 'D', false) {
            return Ok(());
        }
        let message = format!("permission denied for table {}", table.name);
        Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }
}
