//! Triggers: their stored form, `pg_trigger` and `pg_get_triggerdef`.

use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row};

use crate::definitions;
use crate::descriptor::AttributeNumber;
use crate::facts::text;
use crate::names::{qualified, quote_identifier, quote_literal};
use crate::objects;
use crate::scope::{Scope, int2_vector, letter, opt_text, part_oid};

/// The bits of `pg_trigger.tgtype`.
pub const ROW: i16 = 1;
pub const BEFORE: i16 = 2;
pub const INSERT: i16 = 4;
pub const DELETE: i16 = 8;
pub const UPDATE: i16 = 16;
pub const TRUNCATE: i16 = 32;
pub const INSTEAD: i16 = 64;
/// The flag for a trigger that is INITIALLY DEFERRED. PostgreSQL's `tgtype` has no such bit.
pub const DEFERRED: i16 = 256;

/// A function that runs when rows of a table change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trigger {
    pub oid: Oid,
    pub name: String,
    pub function: Oid,
    /// The trigger's level, timing and events, as the bits of `pg_trigger.tgtype`.
    pub kind: i16,
    /// The columns of `UPDATE OF`; empty means any column.
    pub columns: Vec<AttributeNumber>,
    /// The WHEN condition, as a stored expression that may refer to `old` and `new`.
    pub when: Option<String>,
    pub arguments: Vec<String>,
    /// When the trigger fires, as in `pg_trigger.tgenabled`: `O` (normally), `D` (disabled), `R`
    /// (replica only) or `A` (always).
    pub enabled: char,
    /// Whether the trigger was created by CREATE CONSTRAINT TRIGGER.
    pub constraint: bool,
    pub deferrable: bool,
    /// The table in the FROM clause of a constraint trigger; 0 if there is none.
    pub other_table: Oid,
    /// The names that the REFERENCING clause gives to the OLD and NEW transition tables.
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    pub comment: Option<String>,
}

impl Trigger {
    /// The OID of a constraint trigger's row in `pg_constraint`.
    pub fn constraint_oid(&self) -> Option<Oid> {
        self.constraint.then(|| part_oid(self.oid, 0))
    }

    /// Whether the trigger fires for this event, timing and level. INSTEAD OF triggers never match.
    pub fn is_for(&self, event: i16, before: bool, row: bool) -> bool {
        self.enabled != 'D'
            && self.kind & event != 0
            && self.kind & INSTEAD == 0
            && (self.kind & BEFORE != 0) == before
            && (self.kind & ROW != 0) == row
    }

    /// Whether this is an enabled INSTEAD OF trigger for `event`.
    pub fn is_instead(&self, event: i16) -> bool {
        matches!(self.enabled, 'O' | 'A') && self.kind & INSTEAD != 0 && self.kind & event != 0
    }

    /// Whether this is an INSTEAD OF trigger for the event. Unlike [`Trigger::is_instead`], it is
    /// true even while the trigger is disabled.
    pub fn is_instead_of(&self, event: i16) -> bool {
        self.kind & INSTEAD != 0 && self.kind & event != 0
    }

    pub fn timing(&self) -> &'static str {
        match self.kind {
            kind if kind & BEFORE != 0 => "BEFORE",
            kind if kind & INSTEAD != 0 => "INSTEAD OF",
            _ => "AFTER",
        }
    }

    pub fn initially_deferred(&self) -> bool {
        self.kind & DEFERRED != 0
    }
}

pub fn pg_trigger(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for relation in scope.user_relations() {
        for trigger in &relation.triggers {
            let mut arguments = Vec::new();
            for argument in &trigger.arguments {
                arguments.extend_from_slice(argument.as_bytes());
                arguments.push(0);
            }
            let condition = trigger
                .when
                .as_ref()
                .map(|when| definitions::trigger_condition(scope, relation, when, false));
            let of_parent = relation.partition.as_ref().and_then(|of| {
                let link = of.inherited.iter().find(|(own, _)| *own == trigger.oid)?;
                Some(link.1)
            });
            rows.push(vec![
                Datum::Oid(trigger.oid),
                Datum::Oid(relation.oid),
                Datum::Oid(of_parent.unwrap_or(0)),
                text(&trigger.name),
                Datum::Oid(trigger.function),
                Datum::Int2(trigger.kind & !DEFERRED),
                letter(trigger.enabled),
                Datum::Bool(false),
                Datum::Oid(trigger.other_table),
                Datum::Oid(0),
                Datum::Oid(trigger.constraint_oid().unwrap_or(0)),
                Datum::Bool(trigger.deferrable),
                Datum::Bool(trigger.initially_deferred()),
                Datum::Int2(trigger.arguments.len() as i16),
                int2_vector(trigger.columns.iter().copied()),
                Datum::Bytea(arguments.into()),
                opt_text(condition.as_deref()),
                opt_text(trigger.old_table.as_deref()),
                opt_text(trigger.new_table.as_deref()),
            ]);
        }
    }
    rows
}

/// Implements `pg_get_triggerdef`: returns the CREATE TRIGGER statement of a trigger.
pub fn definition(scope: &Scope<'_>, oid: Oid, pretty: bool) -> Option<String> {
    let (relation, trigger) = scope.catalog.relations_holding(oid).find_map(|relation| {
        let trigger = relation.triggers.iter().find(|trigger| trigger.oid == oid)?;
        Some((relation, trigger))
    })?;
    let mut out = String::from("CREATE ");
    if trigger.constraint {
        out.push_str("CONSTRAINT ");
    }
    let timing = trigger.timing();
    out.push_str(&format!("TRIGGER {} {timing} ", quote_identifier(&trigger.name)));
    let mut events = Vec::new();
    let words =
        [(INSERT, "INSERT"), (DELETE, "DELETE"), (UPDATE, "UPDATE"), (TRUNCATE, "TRUNCATE")];
    for (bit, word) in words {
        if trigger.kind & bit == 0 {
            continue;
        }
        let mut event = word.to_owned();
        if bit == UPDATE && !trigger.columns.is_empty() {
            let names: Vec<String> = trigger
                .columns
                .iter()
                .filter_map(|number| relation.column_by_number(*number))
                .map(|column| quote_identifier(&column.name))
                .collect();
            event.push_str(&format!(" OF {}", names.join(", ")));
        }
        events.push(event);
    }
    let schema = scope.schema_name(relation.schema);
    let table = match pretty {
        true => objects::relation_name(scope.catalog, scope.context, relation.oid)?,
        false => qualified(&schema, &relation.name),
    };
    out.push_str(&format!("{} ON {table} ", events.join(" OR ")));
    if trigger.constraint {
        if let Some(other) =
            objects::relation_name(scope.catalog, scope.context, trigger.other_table)
        {
            out.push_str(&format!("FROM {other} "));
        }
        out.push_str(if trigger.deferrable { "DEFERRABLE" } else { "NOT DEFERRABLE" });
        out.push_str(match trigger.initially_deferred() {
            true => " INITIALLY DEFERRED ",
            false => " INITIALLY IMMEDIATE ",
        });
    }
    if trigger.old_table.is_some() || trigger.new_table.is_some() {
        out.push_str("REFERENCING ");
        for (word, name) in [("OLD", &trigger.old_table), ("NEW", &trigger.new_table)] {
            if let Some(name) = name {
                out.push_str(&format!("{word} TABLE AS {} ", quote_identifier(name)));
            }
        }
    }
    out.push_str("FOR EACH ");
    out.push_str(if trigger.kind & ROW != 0 { "ROW " } else { "STATEMENT " });
    if let Some(when) = &trigger.when {
        let shown = definitions::trigger_condition(scope, relation, when, pretty);
        out.push_str(&format!("WHEN ({shown}) "));
    }
    let function = match functions::tables::function(trigger.function) {
        Some(built_in) => {
            let extension = functions::extensions::of_function(built_in.oid);
            objects::extension_prefix(scope.catalog, scope.context, extension) + &built_in.name
        }
        None => objects::routine_name(scope.catalog, scope.context, trigger.function, false)?,
    };
    let arguments: Vec<String> =
        trigger.arguments.iter().map(|argument| quote_literal(argument)).collect();
    out.push_str(&format!("EXECUTE FUNCTION {function}({})", arguments.join(", ")));
    Some(out)
}
