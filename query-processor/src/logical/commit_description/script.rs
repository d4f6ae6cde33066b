//! Writes the psql script that replays the commits that a failover lost.
//!
//! Each transaction of the script first deletes the old versions of all its rows and then inserts
//! the new ones, so unique values may move between rows in any order. Foreign keys and triggers are
//! disabled, because the lost commit already contains their effects.
//!
//! A transaction calls the functions of [`replay`](crate::logical::replay), which make it fail if
//! it would replace newer writes. psql then names it, and continues with the next. Statements end
//! with `\;`, so psql sends them together, and its variable `ERROR` covers them all. Both psql and
//! the server thus split them before a SET LOCAL has run, so each connection first turns on
//! `standard_conforming_strings`. Otherwise a constant could end early, and psql run its rest.
//!
//! A superuser runs the script, so it must not run the code of other roles with its privileges. Its
//! search path has no user schema, and `quorate.run_as_owner` covers the code in definitions.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::Write;
use std::path::Path;

use catalog::{Relation, quote_identifier, quote_literal};
use protocol::key::PREFIX_BYTES;
use protocol::{Timestamp, TransactionId};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::dependencies::Dependencies;
use super::hex;
use super::printer::{Fields, Printer, list, literal, nullable};
use super::spool::{Extent, Spool};
use crate::logical::replay::column_list;

/// The variables have upper-case names, so that no unquoted column in `a[1:column]` matches one.
pub const HEADER: &str = r"-- Transactions lost in a failover. Review them, then run psql -X -f on the new primary as a superuser.
\set ON_ERROR_STOP on
\set QUIET on
\set SHOW_ALL_RESULTS off
\set REPLAY_FAILED off
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SET search_path = pg_catalog, pg_temp;
DO 'BEGIN IF NOT EXISTS (SELECT FROM pg_proc WHERE proname = ''replay_begin'') THEN RAISE EXCEPTION ''cannot replay: upgrade the new primary to release 0.7.0 or later, and finalize it''; END IF; END';
";
pub const FOOTER: &str = r"
\if :REPLAY_FAILED
DO 'BEGIN RAISE EXCEPTION ''some lost transactions were set aside, and the others are applied'' USING HINT = ''Remove the causes or call sys.resolve_lost_commit, and run this script again.''; END';
\endif
";
/// Ends a statement without sending it.
pub const END: &str = "\\;\n";
/// Sends the statements so far, and skips the rest of the transaction if one has failed.
const SEND: &str = r";
\if :ERROR
\set REPLAY_DUE off
\endif
\endif
\if :REPLAY_DUE
";
/// The settings for each replayed transaction. They include the settings under which the script's
/// values were printed, because the replay must parse and compare those values in the same way.
/// `quorate.run_as_owner` is the first, because only unguarded scripts set it last.
const SETTINGS: &str = "SET LOCAL quorate.run_as_owner = on\\; SET LOCAL session_replication_role = replica\\; \
    SET LOCAL DateStyle = 'ISO, MDY'\\; SET LOCAL IntervalStyle = postgres\\; SET LOCAL TimeZone = 'UTC'\\; \
    SET LOCAL extra_float_digits = 1\\; SET LOCAL bytea_output = hex\\; SET LOCAL lc_monetary = 'C'\\; \
    SET LOCAL array_nulls = on\\; SET LOCAL xmloption = content\\; SET LOCAL transform_null_equals = off\\; \
    SET LOCAL check_function_bodies = off\\; SET LOCAL search_path = pg_catalog, pg_temp";
/// The maximum number of rows, and of bytes, in one statement of the replay script.
const STATEMENT_ROWS: usize = 500;
const STATEMENT_BYTES: usize = 1 << 20;

/// How a statement identifies one row.
pub enum Target<'a> {
    Key(&'a Fields<'a>),
    /// Identifies the row by the values of its columns. If several rows have these values, the
    /// statement may change any one of them.
    Values(&'a Fields<'a>),
    Ctid(&'a str),
}

pub fn io_error(error: std::io::Error) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, error.to_string())
}

fn block(body: &str) -> String {
    format!("DO {}{END}", literal(body))
}

/// A statement that fails with `message` if `condition` holds.
pub fn fail_if(condition: &str, message: &str) -> String {
    let raise = format!("RAISE EXCEPTION '%', {}", literal(&format!("cannot replay: {message}")));
    block(&format!("BEGIN IF {condition} THEN {raise}; END IF; END"))
}

/// Returns two pieces of SQL. The first disables those triggers of the table that would fire even
/// under `session_replication_role = replica`. The second enables those triggers again.
pub fn trigger_switches(table: &str, relation: &Relation) -> (String, String) {
    let (mut off, mut on) = (String::new(), String::new());
    for trigger in relation.triggers.iter().filter(|one| matches!(one.enabled, 'A' | 'R')) {
        let name = quote_identifier(&trigger.name);
        let mode = if trigger.enabled == 'A' { "ALWAYS" } else { "REPLICA" };
        off += &format!("ALTER TABLE ONLY {table} DISABLE TRIGGER {name}{END}");
        on += &format!("ALTER TABLE ONLY {table} ENABLE {mode} TRIGGER {name}{END}");
    }
    (off, on)
}

/// An expression that concatenates columns of the row `t` into one string, the row's *image*. Rows
/// are compared by image because not every type has an equality operator, and equal values such as
/// 1.0 and 1.00 may differ.
fn image_expression<'c>(columns: impl Iterator<Item = &'c catalog::Column>) -> String {
    let values = list(columns.map(|column| {
        format!("pg_catalog.format('%L', t.{}) COLLATE \"C\"", quote_identifier(&column.name))
    }));
    format!("pg_catalog.array_to_string(ARRAY[{values}]::text[], ',')")
}

/// Joins the values of `row` into one string. The SQL of [`image_expression`] computes the same
/// string from a stored row, so the script can find the row by comparing the two.
fn image_text(row: &Fields<'_>) -> String {
    let values = row.iter().map(|(_, value)| value.as_deref().map_or("NULL".into(), quote_literal));
    Vec::from_iter(values).join(",")
}

fn image(row: &Fields<'_>) -> (String, String) {
    (image_expression(row.iter().map(|(column, _)| *column)), literal(&image_text(row)))
}

fn key_condition(key: &Fields<'_>) -> String {
    let parts = key.iter().map(|(column, value)| {
        format!("{} = {}", quote_identifier(&column.name), nullable(value.as_deref()))
    });
    Vec::from_iter(parts).join(" AND ")
}

/// The statement template that the rows of one batch share.
#[derive(PartialEq)]
enum Template {
    /// A statement that consists of `head`, then the batch's items, then `tail`. The items are
    /// joined by `separator`.
    Joined { head: String, separator: &'static str, tail: &'static str },
    /// A DELETE that finds rows by their values. `image` is an SQL expression that joins a row's
    /// columns into one string. Each item of the batch is that string for one row to delete.
    DeleteByImage { table: String, image: String },
}

struct Batch {
    template: Template,
    switches: (String, String),
    items: Vec<String>,
    bytes: usize,
}

impl Batch {
    fn statement(self) -> String {
        let statement = match &self.template {
            Template::Joined { head, separator, tail } => {
                format!("{head}{}{tail}{END}", self.items.join(separator))
            }
            Template::DeleteByImage { table, image } => {
                let mut counts = BTreeMap::<&String, usize>::new();
                self.items.iter().for_each(|item| *counts.entry(item).or_default() += 1);
                let wanted = list(counts.iter().map(|(item, count)| format!("({item}, {count})")));
                let missing = literal(&format!("cannot replay: an old row of {table} is missing"));
                // If several rows have the wanted values, delete the newest first, because a later
                // statement of the script may refer to an older one by its `ctid`.
                block(&format!(
                    "#variable_conflict use_column DECLARE deleted bigint; BEGIN \
                     DELETE FROM ONLY {table} WHERE ctid IN (SELECT m.id FROM (\
                     SELECT t.ctid AS id, w.n, row_number() OVER (PARTITION BY w.image ORDER BY t.ctid DESC) AS place \
                     FROM ONLY {table} t JOIN (VALUES {wanted}) w (image, n) ON {image} = w.image) m WHERE m.place <= m.n); \
                     GET DIAGNOSTICS deleted = ROW_COUNT; \
                     IF deleted <> {} THEN RAISE EXCEPTION '%', {missing}; END IF; END",
                    self.items.len()
                ))
            }
        };
        format!("{}{statement}{}", self.switches.0, self.switches.1)
    }
}

/// Adds a row to the current batch, `open`. If the row does not fit that batch, starts a new one
/// and returns the SQL statement for the finished batch.
fn add(
    open: &mut Option<Batch>,
    switches: impl FnOnce() -> (String, String),
    template: Template,
    item: String,
) -> Option<String> {
    let full = open.take_if(|batch| {
        batch.template != template
            || batch.items.len() >= STATEMENT_ROWS
            || batch.bytes >= STATEMENT_BYTES
    });
    let batch = open.get_or_insert_with(|| Batch {
        template,
        switches: switches(),
        items: Vec::new(),
        bytes: 0,
    });
    batch.bytes += item.len();
    batch.items.push(item);
    full.map(Batch::statement)
}

/// The argument of `\connect` for a database.
fn connection_string(database: &str) -> String {
    // Quote the database name for a libpq connection string, and then quote that string for psql.
    let quoted = database.replace('\\', "\\\\").replace('\'', "\\'");
    let quoted = format!("dbname='{quoted}'").replace('\\', "\\\\").replace('\'', "''");
    let quoted = quoted.replace('\n', "\\n").replace('\r', "\\r");
    // Write each double quote as four double quotes, because psql unquotes the argument of
    // `\connect` once more, as an identifier. Of the four, the outer two open and close a quoted
    // identifier, and the inner two stand for one literal double quote.
    format!("'{}'", quoted.replace('"', r#""""""#))
}

/// The state of the replay script that lasts from one transaction to the next.
pub struct Script {
    /// The fork's timestamp, by which the new primary recognizes the failover.
    fork: i64,
    database: Option<String>,
    inserts: Spool,
    dependencies: Dependencies,
}

impl Script {
    pub fn new(fork: Timestamp, folder: &Path) -> SqlResult<Script> {
        Ok(Script {
            fork: fork.0.cast_signed(),
            database: None,
            inserts: Spool::new(folder)?,
            dependencies: Dependencies::default(),
        })
    }

    /// Begins the part of the script that replays one transaction. Nothing is written unless
    /// statements are added to it.
    pub fn transaction<'a>(
        &'a mut self,
        commit: TransactionId,
        title: &'a str,
        output: &'a mut dyn Write,
    ) -> Replay<'a> {
        self.dependencies.begin(commit);
        Replay {
            script: self,
            output,
            commit,
            title,
            is_open: false,
            unsent_bytes: 0,
            tables: HashSet::new(),
            counted: BTreeSet::new(),
            deleted_keys: None,
            deletes: None,
            inserts: None,
            spooled: Vec::new(),
            stops: Vec::new(),
        }
    }
}

/// Writes one transaction of the script that replays the commits lost in a failover.
pub struct Replay<'a> {
    script: &'a mut Script,
    output: &'a mut dyn Write,
    commit: TransactionId,
    title: &'a str,
    is_open: bool,
    /// The size of the statements since the last [`SEND`].
    unsent_bytes: usize,
    /// The tables whose rows the transaction has changed so far.
    tables: HashSet<Oid>,
    /// The version stamps of the rows to whose counters the transaction adds.
    counted: BTreeSet<u32>,
    deleted_keys: Option<Batch>,
    deletes: Option<Batch>,
    inserts: Option<Batch>,
    /// The locations of complete INSERT statements that wait in a temporary file. They are copied
    /// to the script after the transaction's last DELETE.
    spooled: Vec<Extent>,
    stops: Vec<String>,
}

impl Replay<'_> {
    pub fn dependencies(&mut self) -> &mut Dependencies {
        &mut self.script.dependencies
    }

    fn write_lines(&mut self, text: &str) -> SqlResult<()> {
        self.output.write_all(text.as_bytes()).map_err(io_error)
    }

    /// Writes whole statements of the open transaction.
    fn write(&mut self, text: impl AsRef<[u8]>) -> SqlResult<()> {
        if self.unsent_bytes >= STATEMENT_BYTES {
            self.unsent_bytes = 0;
            self.write_lines(SEND)?;
        }
        self.unsent_bytes += text.as_ref().len();
        self.output.write_all(text.as_ref()).map_err(io_error)
    }

    /// A failed `\connect` would end the script. So psql stays connected to the previous database
    /// if this one is missing, and `sys.replay_begin` fails.
    fn connect(&mut self, database: &str) -> SqlResult<()> {
        if self.script.database.as_deref() == Some(database) {
            return Ok(());
        }
        self.script.database = Some(database.to_owned());
        let (name, target) = (literal(database), connection_string(database));
        self.write_lines(&format!(
            r#"
SELECT EXISTS (SELECT FROM pg_database WHERE datname = {name} AND datallowconn) AS "REPLAY_DUE" \gset
\if :REPLAY_DUE
\connect -reuse-previous=on {target}
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SET search_path = pg_catalog, pg_temp;
\endif
"#
        ))
    }

    /// Begins the transaction in the printer's database, unless it is open.
    fn enter(&mut self, printer: &Printer) -> SqlResult<()> {
        if self.is_open {
            return match self.script.database.as_ref() == Some(&printer.database) {
                true => Ok(()),
                false => self.stop(printer, "the transaction changed several databases"),
            };
        }
        self.connect(&printer.database)?;
        self.is_open = true;
        let (title, database) = (self.title, literal(&printer.database));
        let arguments = format!("{}, '{}'", self.script.fork, self.commit.0);
        self.write_lines(&format!(
            r#"
-- {title}
SELECT sys.replay_is_due({arguments}) AS "REPLAY_DUE" \gset
\set ON_ERROR_STOP off
\if :REPLAY_DUE
BEGIN ISOLATION LEVEL REPEATABLE READ\;
{SETTINGS}\;
SELECT sys.replay_begin({arguments}, {database})\;
"#
        ))
    }

    /// Precedes a change of a row, and returns the table's name. Before the first one, the script
    /// checks that the name still stands for the same table.
    fn enter_table(&mut self, printer: &Printer, relation: &Relation) -> SqlResult<String> {
        self.enter(printer)?;
        let table = printer.relation(relation);
        if self.tables.insert(relation.oid) {
            self.script.dependencies.change_table(relation);
            let storage = self.script.dependencies.storage_at_fork(relation).map_or(0, |id| id.0);
            let (name, columns) = (literal(&table), literal(&column_list(relation)));
            let numbers = list(relation.live_columns().map(|column| column.number.to_string()));
            self.write(format!(
                "SELECT sys.replay_table({name}, '{storage}', {columns}, '{{{numbers}}}'){END}"
            ))?;
        }
        Ok(table)
    }

    /// Adds the complete SQL statements in `text` to the script, after writing any buffered row
    /// changes.
    pub fn statements(&mut self, printer: &Printer, text: &str) -> SqlResult<()> {
        self.enter(printer)?;
        self.flush_rows()?;
        self.write(text)
    }

    /// Adds a statement that fails with `reason`, so that this transaction is set aside. A
    /// reason that was already added is not added again.
    pub fn stop(&mut self, printer: &Printer, reason: &str) -> SqlResult<()> {
        if self.stops.iter().any(|known| known == reason) {
            return Ok(());
        }
        self.stops.push(reason.to_owned());
        if !self.is_open {
            self.enter(printer)?;
        }
        self.write(fail_if("true", reason))
    }

    /// Makes the transaction fail if the new primary has deleted the row `key`.
    pub fn require_not_deleted(
        &mut self,
        printer: &Printer,
        relation: &Relation,
        key: &[u8],
    ) -> SqlResult<()> {
        let table = literal(&self.enter_table(printer, relation)?);
        let head = format!("SELECT sys.replay_not_deleted({table}, ARRAY[");
        let template = Template::Joined { head, separator: ", ", tail: "]::bytea[])" };
        let item = literal(&hex(&key[PREFIX_BYTES..]));
        let full = add(&mut self.deleted_keys, Default::default, template, item);
        full.map_or(Ok(()), |statement| self.write(statement))
    }

    pub fn delete(
        &mut self,
        printer: &Printer,
        relation: &Relation,
        row: Target<'_>,
    ) -> SqlResult<()> {
        let table = self.enter_table(printer, relation)?;
        let joined = |condition: &str, separator, tail| Template::Joined {
            head: format!("DELETE FROM ONLY {table} WHERE {condition}"),
            separator,
            tail,
        };
        let (template, item) = match row {
            Target::Key(key) => match &key[..] {
                [(column, value)] => {
                    let head = format!("{} IN (", quote_identifier(&column.name));
                    (joined(&head, ", ", ")"), nullable(value.as_deref()))
                }
                // If the primary key has several columns, write one DELETE per row. That ensures
                // that each row is looked up by its whole key.
                _ => {
                    let (off, on) = trigger_switches(&table, relation);
                    let condition = key_condition(key);
                    return self.write(format!(
                        "{off}DELETE FROM ONLY {table} WHERE {condition}{END}{on}"
                    ));
                }
            },
            Target::Ctid(ctid) => (joined("ctid IN (", ", ", ")"), literal(ctid)),
            Target::Values(row) => {
                let (image, item) = image(row);
                (Template::DeleteByImage { table: table.clone(), image }, item)
            }
        };
        let full = add(&mut self.deletes, || trigger_switches(&table, relation), template, item);
        let Some(statement) = full else { return Ok(()) };
        self.flush_deleted_keys()?;
        self.write(statement)
    }

    /// The keys precede their DELETE, which can then find a `ctid` without a scan.
    fn flush_deleted_keys(&mut self) -> SqlResult<()> {
        self.deleted_keys.take().map_or(Ok(()), |batch| self.write(batch.statement()))
    }

    pub fn insert(
        &mut self,
        printer: &Printer,
        relation: &Relation,
        row: &Fields<'_>,
    ) -> SqlResult<()> {
        let table = self.enter_table(printer, relation)?;
        let given = || row.iter().filter(|(column, _)| !column.is_generated());
        let names = list(given().map(|(column, _)| quote_identifier(&column.name)));
        let (head, separator, item) = match names.is_empty() {
            true => (format!("INSERT INTO {table} "), " UNION ALL ", "SELECT".to_owned()),
            false => (
                format!("INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE VALUES\n"),
                ",\n",
                format!("  ({})", list(given().map(|(_, value)| nullable(value.as_deref())))),
            ),
        };
        let template = Template::Joined { head, separator, tail: "" };
        if let Some(statement) =
            add(&mut self.inserts, || trigger_switches(&table, relation), template, item)
        {
            self.spooled.push(self.script.inserts.put(statement.as_bytes())?);
        }
        Ok(())
    }

    pub fn increment(
        &mut self,
        printer: &Printer,
        relation: &Relation,
        row: Target<'_>,
        by: &BTreeMap<String, i64>,
        stamp: Option<u32>,
    ) -> SqlResult<()> {
        self.counted.extend(stamp);
        let table = self.enter_table(printer, relation)?;
        let condition = match row {
            Target::Key(key) => key_condition(key),
            Target::Ctid(ctid) => format!("ctid = {}", literal(ctid)),
            Target::Values(row) => {
                let (image, value) = image(row);
                format!(
                    "ctid = (SELECT t.ctid FROM ONLY {table} t WHERE {image} = {value} ORDER BY t.ctid DESC LIMIT 1)"
                )
            }
        };
        let sums = list(by.iter().map(|(name, amount)| {
            format!("{name} = {name} + ({amount})", name = quote_identifier(name))
        }));
        let missing = literal(&format!("cannot replay: an old row of {table} is missing"));
        let (off, on) = trigger_switches(&table, relation);
        let update = block(&format!(
            "#variable_conflict use_column BEGIN UPDATE ONLY {table} SET {sums} WHERE {condition}; \
             IF NOT FOUND THEN RAISE EXCEPTION '%', {missing}; END IF; END"
        ));
        self.statements(printer, &format!("{off}{update}{on}"))
    }

    /// Writes the buffered deletes to the script, then the buffered inserts. Because of this
    /// reordering, the caller must not change the same row twice between two flushes.
    pub fn flush_rows(&mut self) -> SqlResult<()> {
        self.flush_deleted_keys()?;
        if let Some(batch) = self.deletes.take() {
            self.write(batch.statement())?;
        }
        if !self.spooled.is_empty() {
            for extent in std::mem::take(&mut self.spooled) {
                self.write(self.script.inserts.get(extent)?)?;
            }
            self.script.inserts.clear()?;
        }
        self.inserts.take().map_or(Ok(()), |batch| self.write(batch.statement()))
    }

    pub fn commit(&mut self) -> SqlResult<()> {
        self.flush_rows()?;
        if !std::mem::take(&mut self.is_open) {
            return Ok(());
        }
        let earlier = list(self.script.dependencies.earlier().map(|commit| commit.0.to_string()));
        let counted = list(self.counted.iter().map(u32::to_string));
        let title = self.title;
        self.write_lines(&format!(
            r"SELECT sys.replay_finish('{{{earlier}}}', '{{{counted}}}')\;
COMMIT;
\endif
\if :ERROR
\echo set aside: {title}: :LAST_ERROR_MESSAGE
\set REPLAY_FAILED on
ROLLBACK;
\endif
\set ON_ERROR_STOP on
"
        ))
    }

    /// Advances a sequence, if it exists. This follows [`Replay::commit`], because the values count
    /// as used even if the transaction is set aside.
    pub fn advance_sequence(
        &mut self,
        printer: &Printer,
        sequence: &Relation,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()> {
        debug_assert!(!self.is_open, "the transaction has ended");
        self.connect(&printer.database)?;
        let (name, database) = (literal(&printer.relation(sequence)), literal(&printer.database));
        let arguments =
            format!("{}, to_regclass({name}), '{value}', {is_called}", self.script.fork);
        let body = format!(
            "BEGIN IF current_database() = {database} THEN PERFORM sys.replay_sequence({arguments}); END IF; END"
        );
        self.write_lines(&format!("DO {};\n", literal(&body)))
    }
}
