//! ALTER TABLE's actions on columns: added, retyped, with other defaults.

use catalog::{Column, ConstraintKind, Generated, IndexKey, Relation, RelationKind};
use functions::CastContext;
use syntax::ast::{AlterColumnAction, ColumnDefinition, Expr, TypeName};
use types::{SqlResult, SqlType, oid, sqlstate};

use crate::Work;
use crate::column_options;
use crate::dependents::Object;
use crate::run::{Run, error, unsupported};
use crate::sequence::is_identity;
use crate::table::columns::{refuse_system_column, require_identity_type, storage_letter};
use crate::table::constraints::{require_stored, undefined_column};

/// The most values and buckets that ANALYZE keeps of a column, as in PostgreSQL.
const MAXIMUM_TARGET: i32 = 10_000;

impl Run<'_> {
    pub fn add_column(
        &mut self,
        mut table: Relation,
        definition: &ColumnDefinition,
        if_not_exists: bool,
    ) -> SqlResult<()> {
        let name = &definition.name;
        if table.column(name).is_some() {
            let message =
                format!("column \"{name}\" of relation \"{}\" already exists", table.name);
            if if_not_exists {
                self.notice(sqlstate::DUPLICATE_COLUMN, format!("{message}, skipping"));
                return Ok(());
            }
            return Err(error(sqlstate::DUPLICATE_COLUMN, message));
        }
        let old = table.clone();
        let new = self.column_definition(&table, definition)?;
        self.require_not_member_of_itself(&table, new.column.type_oid)?;
        table.columns.push(new.column.clone());
        self.complete_column(&mut table, &new)?;
        let place = table.columns.len() - 1;
        let (text, ty, not_null, number) = {
            let column = &table.columns[place];
            let ty = SqlType::with_modifier(column.type_oid, column.modifier);
            let text = match column.generated {
                Generated::Virtual => None,
                // Existing rows get NULL, which a domain may refuse.
                _ => self
                    .effective_default(column)
                    .or_else(|| self.may_refuse_null(ty.oid).then(|| "NULL".to_owned())),
            };
            (text, ty, column.not_null, column.number)
        };
        let identity = new.column.owned_sequence.filter(|_| is_identity(&new.column));
        let text = match identity {
            Some(sequence) => {
                let sequence = self.known_relation(sequence)?;
                let name = self.qualified(sequence.schema, &sequence.name);
                Some(crate::table::columns::next_value(&name))
            }
            None => text,
        };
        // With a default no row has NULL there.
        let depends_on_rows = not_null && text.is_none();
        match text {
            None => {
                if not_null {
                    self.work(Work::ValidateNotNull { table: table.oid, column: number });
                }
            }
            Some(text) => match self.constant_default(&table, &text, ty)? {
                Some(value) if value.is_null() && !not_null => {}
                // A counter needs its place in every row.
                Some(value) if !value.is_null() && !new.column.merges_deltas() => {
                    let mut bytes = Vec::new();
                    encoding::spill::write_datum(&value, &mut bytes);
                    table.columns[place].missing = Some(bytes);
                }
                _ => {
                    let mut columns = vec![None; table.columns.len()];
                    columns[place] = Some(text);
                    self.rewrite(&mut table, old, columns)?;
                }
            },
        }
        self.changes_definition(table.oid, depends_on_rows);
        self.put_relation(table.clone());
        for constraint in &new.constraints {
            self.changes_definition(table.oid, true);
            self.add_constraint(&mut table, constraint, false)?;
        }
        self.put_relation(table);
        Ok(())
    }

    /// The column's default, or that of its domain.
    fn effective_default(&self, column: &Column) -> Option<String> {
        column.default.clone().or_else(|| match &self.catalog.user_type(column.type_oid)?.kind {
            catalog::UserTypeKind::Domain { default, .. } => default.clone(),
            _ => None,
        })
    }

    pub fn alter_column(
        &mut self,
        mut table: Relation,
        name: &str,
        action: &AlterColumnAction,
    ) -> SqlResult<()> {
        let Some(place) =
            table.columns.iter().position(|column| !column.dropped && column.name == name)
        else {
            refuse_system_column(name, "alter")?;
            return Err(undefined_column(name, &table.name));
        };
        let is_view = matches!(table.kind, RelationKind::View);
        let for_views =
            matches!(action, AlterColumnAction::SetDefault(_) | AlterColumnAction::DropDefault);
        if (is_view && !for_views) || table.kind == RelationKind::Sequence {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!(
                    "ALTER action ALTER COLUMN cannot be performed on relation \"{}\"",
                    table.name
                ),
            )
            .detail(format!(
                "This operation is not supported for {}s.",
                crate::names::kind_word(table.kind)
            )));
        }
        let of = format!("column \"{name}\" of relation \"{}\"", table.name);
        let column = &mut table.columns[place];
        let not_ready =
            |message: String| Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        match action {
            AlterColumnAction::SetType { type_name, collation, using } => {
                let collation = collation.as_ref();
                return self.set_type(table, place, type_name, collation, using.as_ref());
            }
            AlterColumnAction::SetDefault(_) | AlterColumnAction::DropDefault
                if is_identity(column) =>
            {
                return Err(error(sqlstate::SYNTAX_ERROR, format!("{of} is an identity column")));
            }
            AlterColumnAction::SetDefault(_) | AlterColumnAction::DropDefault
                if column.is_generated() =>
            {
                let failure = error(sqlstate::SYNTAX_ERROR, format!("{of} is a generated column"));
                return Err(match action {
                    AlterColumnAction::DropDefault => failure
                        .hint("Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION instead."),
                    _ => failure,
                });
            }
            AlterColumnAction::SetDefault(expr) => {
                let copy = column.clone();
                let text = self.default_text(&copy, expr)?.0;
                table.columns[place].default = text;
            }
            AlterColumnAction::DropDefault => column.default = None,
            AlterColumnAction::SetNotNull => {
                require_stored(column, "not-null constraints")?;
                if !column.not_null {
                    column.not_null = true;
                    let number = column.number;
                    self.changes_definition(table.oid, true);
                    self.work(Work::ValidateNotNull { table: table.oid, column: number });
                }
            }
            AlterColumnAction::DropNotNull => {
                if is_identity(column) {
                    return Err(error(
                        sqlstate::SYNTAX_ERROR,
                        format!("{of} is an identity column"),
                    ));
                }
                let number = column.number;
                let in_key = table.declared_primary_key().is_some_and(|key| {
                    key.columns.iter().any(|part| part.key == IndexKey::Column(number))
                });
                if in_key {
                    return Err(error(
                        sqlstate::INVALID_TABLE_DEFINITION,
                        format!("column \"{name}\" is in a primary key"),
                    ));
                }
                table.columns[place].not_null = false;
            }
            AlterColumnAction::DropExpression { .. } if column.generated == Generated::Virtual => {
                let message =
                    "ALTER TABLE / DROP EXPRESSION is not supported for virtual generated columns";
                return Err(unsupported(message).detail(format!(
                    "Column \"{name}\" of relation \"{}\" is a virtual generated column.",
                    table.name
                )));
            }
            AlterColumnAction::DropExpression { if_exists } => {
                if column.generated != Generated::Stored {
                    let message = format!("{of} is not a stored generated column");
                    if !if_exists {
                        return not_ready(message);
                    }
                    self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                    return Ok(());
                }
                column.generated = Generated::No;
                column.default = None;
            }
            AlterColumnAction::SetStatistics(target) => {
                column.statistics_target = self.statistics_target_of(*target)?;
            }
            AlterColumnAction::SetStorage(storage) => {
                let letter = storage_letter(storage)?;
                let info = types::builtin::type_info(column.type_oid);
                let is_plain = info.is_some_and(|info| info.storage == 'p');
                if is_plain && letter.is_some_and(|letter| letter != 'p') {
                    return Err(unsupported(format!(
                        "column data type {} can only have storage PLAIN",
                        self.type_name(column.type_oid)
                    )));
                }
                column.storage = letter;
            }
            AlterColumnAction::SetCompression(_) => {}
            AlterColumnAction::SetOptions(options) => {
                column_options::set(column, options)?;
                let old = table.clone();
                self.store_counters(&mut table, old)?;
            }
            AlterColumnAction::ResetOptions(options) => column_options::reset(column, options),
            AlterColumnAction::AddIdentity { always, options } => {
                require_identity_type(column.type_oid)?;
                if !column.not_null {
                    return not_ready(format!(
                        "{of} must be declared NOT NULL before identity can be added"
                    ));
                }
                if is_identity(column) {
                    return not_ready(format!("{of} is already an identity column"));
                }
                if column.default.is_some() {
                    return not_ready(format!("{of} already has a default value"));
                }
                let mut changed = column.clone();
                self.make_identity(&table, &mut changed, *always, options)?;
                table.columns[place] = changed;
            }
            AlterColumnAction::SetIdentity { always, options } => {
                let Some(sequence) = column.owned_sequence.filter(|_| is_identity(column)) else {
                    return not_ready(format!("{of} is not an identity column"));
                };
                match always {
                    Some(true) => column.generated = Generated::IdentityAlways,
                    Some(false) => column.generated = Generated::IdentityByDefault,
                    None => {}
                }
                if !options.is_empty() {
                    self.set_sequence_options(sequence, options)?;
                }
            }
            AlterColumnAction::DropIdentity { if_exists } => {
                let Some(sequence) = column.owned_sequence.filter(|_| is_identity(column)) else {
                    let message = format!("{of} is not an identity column");
                    if !if_exists {
                        return not_ready(message);
                    }
                    self.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
                    return Ok(());
                };
                column.generated = Generated::No;
                column.owned_sequence = None;
                self.put_relation(table);
                self.changes_definition(sequence, false);
                self.apply(vec![catalog::DescriptorChange::Remove(sequence)]);
                return Ok(());
            }
            AlterColumnAction::SetExpression(_) => {
                return Err(unsupported("SET EXPRESSION is not supported"));
            }
        }
        self.put_relation(table);
        Ok(())
    }

    /// The stored form of `SET STATISTICS`.
    pub fn statistics_target_of(&mut self, target: Option<i32>) -> SqlResult<Option<i32>> {
        if let Some(target @ ..-1) = target {
            let message = format!("statistics target {target} is too low");
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        if target.is_some_and(|target| target > MAXIMUM_TARGET) {
            let message = format!("lowering statistics target to {MAXIMUM_TARGET}");
            self.warning(sqlstate::INVALID_PARAMETER_VALUE, message);
        }
        Ok(target.map(|target| target.min(MAXIMUM_TARGET)))
    }

    /// Fails if an object that `counts` depends on the column's present type.
    pub fn require_retypable(
        &self,
        table: &Relation,
        column: &Column,
        counts: impl Fn(Object) -> bool,
    ) -> SqlResult<()> {
        let name = &column.name;
        let users = self.definitions_using(Object::Column(table.oid, column.number));
        for (user, _) in users.into_iter().filter(|(user, _)| counts(*user)) {
            let depends = format!("{} depends on column \"{name}\"", self.described(user));
            let (usage, detail) = match user {
                Object::Column(_, number) => {
                    let generated =
                        table.column_by_number(number).map_or("", |column| &column.name);
                    (
                        "by a generated column",
                        format!("Column \"{name}\" is used by generated column \"{generated}\"."),
                    )
                }
                Object::Relation(_) => ("by a view or rule", format!("rule _RETURN on {depends}")),
                Object::Policy(..) => ("in a policy definition", depends),
                Object::Trigger(..) => ("in a trigger definition", depends),
                Object::Routine(_) => ("by a function or procedure", depends),
                // The table's own checks, indexes and statistics are bound again.
                Object::Statistics(_) => continue,
                _ if user.table() == Some(table.oid) => continue,
                _ => ("by another object", depends),
            };
            return Err(
                unsupported(format!("cannot alter type of a column used {usage}")).detail(detail)
            );
        }
        Ok(())
    }

    fn set_type(
        &mut self,
        mut table: Relation,
        place: usize,
        type_name: &TypeName,
        collation: Option<&syntax::ast::ObjectName>,
        using: Option<&Expr>,
    ) -> SqlResult<()> {
        let old = table.clone();
        let column = old.columns[place].clone();
        let new = self.column_type(&mut type_name.clone(), &column.name)?;
        let before = SqlType::with_modifier(column.type_oid, column.modifier);
        self.require_retypable(&table, &column, |_| true)?;
        self.require_not_member_of_itself(&table, new.oid)?;
        self.require_row_type_unstored(&table)?;
        let types = &self.catalog;
        let transform = match using {
            Some(expr) => {
                let old_row = self.before_rewrite(table.oid).unwrap_or(&table);
                Some(self.transform_text(old_row, &column, new, expr)?)
            }
            None => {
                let castable =
                    functions::find_cast(types, before.oid, new.oid, CastContext::Assignment);
                if castable.is_none() {
                    let shown = self.type_text(new);
                    return Err(error(
                        sqlstate::DATATYPE_MISMATCH,
                        format!(
                            "column \"{}\" cannot be cast automatically to type {}",
                            column.name,
                            self.type_name(new.oid)
                        ),
                    )
                    .hint(format!(
                        "You might need to specify \"USING {}::{shown}\".",
                        catalog::quote_identifier(&column.name)
                    )));
                }
                None
            }
        };
        if column.merges_deltas() {
            column_options::require_counter(&Column { type_oid: new.oid, ..column.clone() })?;
        }
        if is_identity(&column) {
            require_identity_type(new.oid)?;
        }
        self.require_default_fits(&table, &column, new)?;
        let stays = using.is_none() && self.is_same_on_disk(before, new);
        let changed = &mut table.columns[place];
        changed.type_oid = new.oid;
        changed.modifier = new.modifier;
        if !stays {
            changed.missing = None;
        }
        let collation = self.collation(collation, new.oid)?;
        table.columns[place].collation = collation;
        self.rebind_expressions(&mut table, &column.name)?;
        self.reclassify_indexes(&mut table)?;
        if stays {
            self.changes_definition(table.oid, false);
        } else {
            let mut columns = vec![None; table.columns.len()];
            // Without USING it is the old value, coerced to the new type as by assignment.
            columns[place] =
                Some(transform.unwrap_or_else(|| catalog::quote_identifier(&column.name)));
            self.rewrite(&mut table, old, columns)?;
            let checks: Vec<Work> = table
                .constraints
                .iter()
                .filter(|constraint| constraint.validated)
                .filter_map(|constraint| match &constraint.kind {
                    ConstraintKind::Check { columns, .. } if columns.contains(&column.number) => {
                        Some(Work::ValidateCheck { table: table.oid, constraint: constraint.oid })
                    }
                    _ => None,
                })
                .collect();
            checks.into_iter().for_each(|work| self.work(work));
        }
        if let Some(sequence) = column.owned_sequence.filter(|_| is_identity(&column)) {
            let name = TypeName::system(
                match new.oid {
                    oid::INT2 => "int2",
                    oid::INT4 => "int4",
                    _ => "int8",
                },
                0,
            );
            self.set_sequence_options(sequence, &[syntax::ast::SequenceOption::As(name)])?;
        }
        self.put_relation(table);
        Ok(())
    }
}
