//! DDL for the columns of a table.

use catalog::{Column, Generated, Relation, Sequence, definitions, quote_identifier};
use types::SqlResult;

use super::super::printer::{literal, nullable};
use super::{Planner, Step};

pub fn sequence_options(sequence: &Sequence) -> String {
    let Sequence { start, increment, minimum, maximum, cache, .. } = sequence;
    let cycle = if sequence.cycle { "CYCLE" } else { "NO CYCLE" };
    format!(
        "INCREMENT BY {increment} MINVALUE {minimum} MAXVALUE {maximum} START WITH {start} CACHE {cache} {cycle}"
    )
}

pub fn is_identity(column: &Column) -> bool {
    matches!(column.generated, Generated::IdentityAlways | Generated::IdentityByDefault)
}

/// Returns the descriptor that `column` has right after it is created with the SQL from
/// [`Planner::column_definition`]. Properties that this SQL omits are reset.
pub fn as_defined(column: &Column) -> Column {
    Column {
        not_null: is_identity(column),
        default: column.default.clone().filter(|_| column.generated != Generated::No),
        grants: None,
        comment: None,
        storage: None,
        statistics_target: None,
        options: Vec::new(),
        ..column.clone()
    }
}

impl Planner<'_> {
    pub(super) fn column_definition(
        &mut self,
        table: &Relation,
        column: &Column,
    ) -> SqlResult<String> {
        let mut text = format!("{} {}", quote_identifier(&column.name), self.column_type(column)?);
        let expression = || {
            let sql = column.default.as_deref().unwrap_or_default();
            definitions::expression(&self.new.scope(table), Some(table), sql, false)
        };
        let identity = |when: &str| {
            let sequence = self.new.catalog.relation(column.owned_sequence?)?;
            let (name, options) =
                (self.new.relation(sequence), sequence_options(sequence.sequence.as_ref()?));
            Some(format!(" GENERATED {when} AS IDENTITY (SEQUENCE NAME {name} {options})"))
        };
        let generation = match column.generated {
            Generated::No => Some(String::new()),
            Generated::Stored => Some(format!(" GENERATED ALWAYS AS ({}) STORED", expression())),
            Generated::Virtual => Some(format!(" GENERATED ALWAYS AS ({}) VIRTUAL", expression())),
            Generated::IdentityAlways => identity("ALWAYS"),
            Generated::IdentityByDefault => identity("BY DEFAULT"),
        };
        self.require(generation.is_some());
        text.extend(generation);
        Ok(text)
    }

    fn column_type(&mut self, column: &Column) -> SqlResult<String> {
        let mut text = self.new.type_name(column.type_oid, column.modifier)?;
        if let Some(collation) = &column.collation {
            self.require(functions::collations::user_oid(collation).is_none());
            text += &format!(" COLLATE {}", quote_identifier(collation));
        }
        Ok(text)
    }

    /// Emits the DDL for all column changes between `before` and `after`. `is_emptied` means that
    /// the table will have no rows when that DDL runs.
    pub(super) fn columns(
        &mut self,
        before: &Relation,
        after: &Relation,
        is_emptied: bool,
    ) -> SqlResult<()> {
        let table = self.new.relation(after);
        for new in &after.columns {
            match (before.column_by_number(new.number).filter(|old| !old.dropped), new.dropped) {
                (None, true) => {}
                (Some(old), true) => {
                    let (table, name) = (self.old.relation(before), quote_identifier(&old.name));
                    self.add(Step::DropColumn, format!("ALTER TABLE {table} DROP COLUMN {name}"));
                }
                (Some(old), false) => self.alter_column((before, after), old, new, is_emptied)?,
                (None, false) => {
                    let (mut text, mut added) =
                        (self.column_definition(after, new)?, as_defined(new));
                    // Add the column with `new.missing` as its default, because existing rows must
                    // show that value. The column's real default may differ, so `alter_column` sets
                    // it afterwards.
                    if let Some(bytes) =
                        new.missing.as_ref().filter(|_| new.generated == Generated::No)
                    {
                        let value = encoding::read_datum(&mut bytes.as_slice())?;
                        let value = nullable(self.new.value(new.type_oid, &value)?.as_deref());
                        text += &format!(" DEFAULT {value}");
                        added.default = Some(String::new());
                    }
                    self.add(Step::AlterColumn, format!("ALTER TABLE {table} ADD COLUMN {text}"));
                    self.alter_column((before, after), &added, new, is_emptied)?;
                }
            }
        }
        Ok(())
    }

    fn alter_column(
        &mut self,
        (before, after): (&Relation, &Relation),
        old: &Column,
        new: &Column,
        is_emptied: bool,
    ) -> SqlResult<()> {
        let (table, name) = (self.new.relation(after), quote_identifier(&new.name));
        let alter = |change: &str| format!("ALTER TABLE {table} ALTER COLUMN {name} {change}");
        if old.name != new.name {
            let old = self.vacate_part(after.oid, ("COLUMN", new.number), &old.name);
            self.add(Step::Rename, format!("ALTER TABLE {table} RENAME COLUMN {old} TO {name}"));
        }
        let is_retyped = (old.type_oid, old.modifier, &old.collation)
            != (new.type_oid, new.modifier, &new.collation);
        let has_new_default =
            new.generated == Generated::No && (is_retyped || old.default != new.default);
        if has_new_default && old.default.is_some() {
            self.add(Step::AlterColumn, alter("DROP DEFAULT"));
        }
        if is_retyped {
            let using = if is_emptied && !new.is_generated() { " USING NULL" } else { "" };
            let change = format!("TYPE {}{using}", self.column_type(new)?);
            self.add(Step::AlterColumn, alter(&change));
        }
        if let Some(default) = new.default.as_deref().filter(|_| has_new_default) {
            let default = definitions::default(&self.new.scope(after), new.type_oid, default);
            self.add(Step::Constrain, alter(&format!("SET DEFAULT {default}")));
        }
        match (old.not_null, new.not_null) {
            (true, false) => self.add(Step::AlterColumn, alter("DROP NOT NULL")),
            (false, true) => self.add(Step::Constrain, alter("SET NOT NULL")),
            (true, true) | (false, false) => {}
        }
        for (option, _) in old.options.iter().filter(|option| !new.options.contains(option)) {
            self.add(Step::AlterColumn, alter(&format!("RESET ({})", quote_identifier(option))));
        }
        for (option, value) in new.options.iter().filter(|option| !old.options.contains(option)) {
            let change = format!("SET ({} = {})", quote_identifier(option), literal(value));
            self.add(Step::Finish, alter(&change));
        }
        let grants = |column: &Column| column.grants.clone().unwrap_or_default();
        let (object, owners) = (format!("TABLE {table}"), (before.owner, after.owner));
        self.grants((&object, &format!(" ({name})")), owners, &grants(old), &grants(new));
        self.comment(&format!("COLUMN {table}.{name}"), old.comment.as_ref(), new.comment.as_ref());
        let rest = |column: &Column| {
            let expression = column.default.clone().filter(|_| column.is_generated());
            (column.generated, expression, column.storage, column.statistics_target)
        };
        self.require(rest(old) == rest(new));
        Ok(())
    }
}
