//! Turns the data of COPY FROM into rows and inserts them. Runs on a worker thread.

use std::sync::Arc;

use catalog::Relation;
use executor::inspect::calls_volatile_routine;
use executor::{Environment, InsertPipeline, sequence_demand};
use planner::CatalogView;
use planner::expression::Expr;
use protocol::threshold::Threshold;
use syntax::ast;
use types::{Datum, Oid, Row, Severity, SqlError, SqlResult, SqlType, sqlstate};

use crate::execution::audit::audited;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;
use crate::statements::copy::binary::BinaryReader;
use crate::statements::copy::copied;
use crate::statements::copy::decoder::InputDecoder;
use crate::statements::copy::fields::{Field, FieldSyntax};
use crate::statements::copy::line_start::LineStart;
use crate::statements::copy::lines::{LineReader, MAXIMUM_LINE_BYTES};
use crate::statements::copy::loader::Loader;
use crate::statements::copy::options::{CopyFormat, CopyOptions, Header, refused};
use crate::statements::find_relation;
use crate::wire::Format;

/// How many rows are inserted between two checks for interrupts.
const INSERT_ROWS: Threshold = Threshold::new(1_000, 1..=16);

/// The state of one COPY FROM.
pub struct Importer {
    environment: Arc<StatementEnvironment>,
    pipeline: InsertPipeline,
    /// The bulk path, if the table and the options allow it.
    loader: Option<Loader>,
    /// The rows that wait for `pipeline`, each with its line number. They precede the lines that
    /// `loader` is collecting.
    rows: Vec<(u64, Row)>,
    reader: Reader,
    syntax: FieldSyntax,
    options: CopyOptions,
    /// The input columns, in input order.
    columns: Vec<InputColumn>,
    /// Default expressions, each paired with its column's position in the row. They are used for
    /// columns that the input omits, and for fields that equal the string in COPY's DEFAULT option.
    defaults: Vec<(usize, Expr)>,
    width: usize,
    table: String,
    header_pending: bool,
    filter: Option<Expr>,
    decoder: InputDecoder,
    skipped_rows: u64,
    /// The number of entries at the end of `defaults` whose columns are present in the input. These
    /// entries are used only when a field equals the string given in COPY's DEFAULT option.
    marker_defaults: usize,
    /// Rows per insert batch. It is 1 if a default or the filter calls a volatile function, which
    /// must see the earlier rows.
    batch_rows: usize,
}

struct InputColumn {
    /// The column's position in the table's row.
    position: usize,
    ty: SqlType,
    name: String,
}

enum Reader {
    Lines(LineReader),
    Binary(BinaryReader, u64),
}

impl Importer {
    pub fn new(
        environment: Arc<StatementEnvironment>,
        name: &ast::ObjectName,
        wanted: &[String],
        options: CopyOptions,
        filter: Option<&ast::Expr>,
    ) -> SqlResult<Importer> {
        let relation = find_relation(&environment, name)?;
        check_destination(&environment, &relation)?;
        let numbers = Vec::from_iter(copied(&relation, wanted)?.iter().map(|column| column.number));
        catalog::privileges::check_relation(
            &environment.catalog,
            environment.role.oid(),
            &relation,
            'a',
            &numbers,
        )?;
        if CatalogView::policies(&*environment, &relation, None)?.is_some() {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "COPY FROM not supported with row-level security",
            )
            .hint("Use INSERT statements instead."));
        }
        let catalog = &environment.catalog;
        audited(&environment, |auditor| auditor.copy_from(catalog, &relation, &numbers))?;
        Importer::open(environment, relation, wanted, options, filter)
    }

    /// Reads the text format as a publisher sends it. The caller has checked the privileges.
    pub fn for_subscription(
        environment: Arc<StatementEnvironment>,
        table: Arc<Relation>,
        wanted: &[String],
    ) -> SqlResult<Importer> {
        check_destination(&environment, &table)?;
        let importer =
            Importer::open(environment, table, wanted, CopyOptions::read(&[], true)?, None)?;
        Ok(Importer { decoder: InputDecoder::exact(), ..importer })
    }

    fn open(
        environment: Arc<StatementEnvironment>,
        relation: Arc<Relation>,
        wanted: &[String],
        options: CopyOptions,
        filter: Option<&ast::Expr>,
    ) -> SqlResult<Importer> {
        let columns = copied(&relation, wanted)?;
        let numbers: Vec<_> = columns.iter().map(|column| column.number).collect();
        let uses_defaults = options.default.is_some();
        let mut defaults = Vec::new();
        for column in relation.live_columns() {
            if (uses_defaults || !numbers.contains(&column.number))
                && let Some(bound) = expressions::default(&relation, column, &*environment)?
            {
                defaults.push((column.number as usize - 1, bound));
            }
        }
        let is_copied = |(position, _): &(usize, Expr)| {
            numbers.iter().any(|number| *number as usize == position + 1)
        };
        defaults.sort_by_key(is_copied);
        let marker_defaults = defaults.iter().filter(|default| is_copied(default)).count();
        let filter = match filter {
            Some(filter) => Some(expressions::condition(&relation, filter, &environment)?),
            None => None,
        };
        if filter.as_ref().is_some_and(planner::walk::has_subplan) {
            return Err(refused("cannot use subquery in COPY FROM WHERE condition"));
        }
        let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        options.check_columns(&names, Some(&relation))?;
        let columns: Vec<_> = columns
            .iter()
            .map(|column| InputColumn {
                position: column.number as usize - 1,
                ty: SqlType::with_modifier(column.type_oid, column.modifier),
                name: column.name.clone(),
            })
            .collect();
        let target = environment.target(relation.oid)?;
        let syntax = FieldSyntax::new(&options, &names);
        let needs_rows = options.format == CopyFormat::Binary
            || options.ignore_errors
            || uses_defaults
            || filter.is_some();
        let inputs = columns.iter().map(|column| (column.position, column.ty)).collect();
        let loader = match needs_rows {
            true => None,
            false => Loader::new(&environment, &target, &syntax, inputs, &defaults)?,
        };
        let pipeline =
            InsertPipeline::new(Arc::clone(&environment) as Arc<dyn Environment>, target);
        let reader = match options.format {
            CopyFormat::Binary => Reader::Binary(BinaryReader::default(), 0),
            _ => Reader::Lines(LineReader::new(options.clone())),
        };
        environment.touch(&relation)?;
        let sees_earlier_rows =
            defaults.iter().map(|(_, default)| default).chain(&filter).any(calls_volatile_routine);
        Ok(Importer {
            batch_rows: if sees_earlier_rows { 1 } else { INSERT_ROWS.get() },
            width: relation.columns.len(),
            table: relation.name.clone(),
            decoder: InputDecoder::new(options.charset.unwrap_or_default()),
            skipped_rows: 0,
            marker_defaults,
            header_pending: options.header != Header::No,
            environment,
            pipeline,
            loader,
            rows: Vec::new(),
            reader,
            syntax,
            options,
            columns,
            defaults,
            filter,
        })
    }

    /// The format of each column, for CopyInResponse.
    pub fn column_formats(&self) -> Vec<i16> {
        vec![i16::from(self.options.format == CopyFormat::Binary); self.columns.len()]
    }

    /// Runs the checks at the end of the statement; returns the number of rows inserted.
    pub fn finish(self) -> SqlResult<u64> {
        let rows = self.pipeline.finish()? + self.loader.as_ref().map_or(0, Loader::rows);
        self.environment.flush_bulk()?;
        if self.skipped_rows > 0 {
            notice(
                &self.environment,
                format!("skipped {} rows with invalid data", self.skipped_rows),
            );
        }
        Ok(rows)
    }

    /// Consumes the next chunk of COPY input, and inserts the rows that are now complete. `last`
    /// marks the end of the input.
    pub fn take(&mut self, bytes: &[u8], last: bool) -> SqlResult<()> {
        limits::reserve(bytes.len());
        let reader = match &mut self.reader {
            Reader::Lines(reader) => reader,
            Reader::Binary(reader, _) => {
                reader.push(bytes);
                return self.insert_binary_rows(last);
            }
        };
        let decoded = self.decoder.decode(bytes, last, reader.input());
        self.read_lines(last && decoded.is_ok())?;
        let is_too_long = self.decoder.pending_bytes() > MAXIMUM_LINE_BYTES;
        if last || decoded.is_err() || is_too_long {
            self.drain_loader()?;
        }
        self.insert_batch()?;
        if is_too_long {
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "COPY line is too long"));
        }
        decoded.map_err(|error| self.at_line(error, self.line() + 1))
    }

    /// Passes each complete line to the bulk path or to the general path.
    fn read_lines(&mut self, last: bool) -> SqlResult<()> {
        // The number of lines tells how many sequence values their defaults need.
        let counts_lines =
            self.loader.is_none() && self.filter.is_none() && self.environment.draws_remotely();
        let mut counted = Vec::new();
        while let Reader::Lines(reader) = &mut self.reader {
            let (found, number) = (reader.next_line(last), reader.line_number());
            let line = match found {
                Ok(Some(range)) => reader.line(range),
                Ok(None) => break,
                Err(error) => {
                    self.drain_loader()?;
                    self.add_counted_lines(&mut counted)?;
                    return Err(self.at_line(error, number));
                }
            };
            if let Some(loader) = &mut self.loader
                && !self.header_pending
                && loader.push(number, line)
            {
                if loader.is_full() {
                    self.end_loader_batch()?;
                }
                continue;
            }
            let (fields, start) = (self.syntax.parse(line), LineStart::of(line));
            if counts_lines && !self.header_pending {
                counted.push((number, start, fields));
                if counted.len() >= INSERT_ROWS.get() {
                    self.add_counted_lines(&mut counted)?;
                }
                continue;
            }
            self.drain_loader()?;
            self.add_line(number, &start, fields)?;
        }
        self.add_counted_lines(&mut counted)
    }

    /// Announces the sequence values that `lines` will draw, and moves the lines to the general path.
    fn add_counted_lines(
        &mut self,
        lines: &mut Vec<(u64, LineStart, SqlResult<Vec<Field>>)>,
    ) -> SqlResult<()> {
        if !lines.is_empty() {
            let omitted = &self.defaults[..self.defaults.len() - self.marker_defaults];
            let defaults = omitted.iter().map(|(_, default)| default);
            sequence_demand::expect(&*self.environment, defaults, lines.len());
        }
        lines
            .drain(..)
            .try_for_each(|(number, start, fields)| self.add_line(number, &start, fields))
    }

    /// Ends the batch of the bulk path. If that path hands the lines back, they take the general
    /// path, which reports their errors.
    fn end_loader_batch(&mut self) -> SqlResult<()> {
        if !self.rows.is_empty() && self.loader.as_ref().is_some_and(Loader::is_worthwhile) {
            self.insert_batch()?;
        }
        let Some(loader) = &mut self.loader else { return Ok(()) };
        let Some(lines) = loader.end_batch()? else { return Ok(()) };
        for (number, line) in lines.numbered() {
            self.add_line(number, &LineStart::of(line), self.syntax.parse(line))?;
        }
        Ok(())
    }

    /// Leaves no line in the bulk path, so that the general path can continue after them.
    fn drain_loader(&mut self) -> SqlResult<()> {
        self.end_loader_batch()?;
        self.loader.as_mut().map_or(Ok(()), Loader::commit)
    }

    fn add_line(
        &mut self,
        line: u64,
        start: &LineStart,
        fields: SqlResult<Vec<Field>>,
    ) -> SqlResult<()> {
        let fields = fields.map_err(|error| self.in_line(error, line, start))?;
        if std::mem::take(&mut self.header_pending) {
            return self.check_header(&fields).map_err(|error| self.in_line(error, line, start));
        }
        match self.text_row(line, fields) {
            Ok(row) => self.add_row(line, row),
            Err(error) if self.options.ignore_errors && is_data_error(&error) => {
                self.skip(line, &error);
                Ok(())
            }
            Err(error) => Err(self.in_line(error, line, start)),
        }
    }

    fn insert_binary_rows(&mut self, last: bool) -> SqlResult<()> {
        while let Reader::Binary(reader, line) = &mut self.reader
            && let Some(fields) = reader.next_row(last)?
        {
            *line += 1;
            let line = *line;
            let row = self.binary_row(fields).map_err(|error| self.at_line(error, line))?;
            self.add_row(line, row)?;
        }
        self.insert_batch()
    }

    fn add_row(&mut self, line: u64, row: Row) -> SqlResult<()> {
        if let Some(filter) = &self.filter
            && !expressions::holds(filter, &row, &*self.environment)?
        {
            return Ok(());
        }
        self.rows.push((line, row));
        if self.rows.len() >= self.batch_rows { self.insert_batch() } else { Ok(()) }
    }

    /// Inserts the waiting rows. An error reports the line of the failing row.
    fn insert_batch(&mut self) -> SqlResult<()> {
        let rows = std::mem::take(&mut self.rows);
        let mut current = None;
        self.pipeline.prefetch(rows.iter().map(|(_, row)| row))?;
        let inserted = self.pipeline.insert(rows.into_iter().map(|(line, row)| {
            current = Some(line);
            row
        }));
        inserted.map_err(|error| match current {
            Some(line) => self.at_line(error, line),
            None => error,
        })
    }

    fn skip(&mut self, line: u64, error: &SqlError) {
        self.skipped_rows += 1;
        if self.options.verbose {
            notice(&self.environment, format!("skipping line {line}: {}", error.message()));
        }
    }

    fn at_line(&self, error: SqlError, line: u64) -> SqlError {
        if error.fields().context.is_some() {
            return error;
        }
        error.context(format!("COPY {}, line {line}", self.table))
    }

    /// Like [`Self::at_line`], but an error in the line's format also shows its text.
    fn in_line(&self, error: SqlError, line: u64, start: &LineStart) -> SqlError {
        if error.sqlstate() != sqlstate::BAD_COPY_FILE_FORMAT || error.fields().context.is_some() {
            return self.at_line(error, line);
        }
        error.context(format!("COPY {}, line {line}: \"{start}\"", self.table))
    }

    fn check_header(&self, fields: &[Field]) -> SqlResult<()> {
        if self.options.header != Header::Match {
            return Ok(());
        }
        let mismatch =
            |message: String| Err(SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message));
        if fields.len() != self.columns.len() {
            let got = match fields.len() {
                count @ ..=super::fields::MAXIMUM_FIELDS => count.to_string(),
                count => format!("{count} or more"),
            };
            return mismatch(format!(
                "wrong number of fields in header line: got {got}, expected {}",
                self.columns.len()
            ));
        }
        for (position, (field, column)) in fields.iter().zip(&self.columns).enumerate() {
            let Field::Text(text) = field else {
                return mismatch(format!(
                    "column name mismatch in header line field {}",
                    position + 1
                ));
            };
            if *text != column.name {
                return mismatch(format!(
                    "column name mismatch in header line field {}: got \"{text}\", expected \"{}\"",
                    position + 1,
                    column.name
                ));
            }
        }
        Ok(())
    }

    fn empty_row(&self) -> SqlResult<Row> {
        let mut row = vec![Datum::Null; self.width];
        for (position, default) in &self.defaults[..self.defaults.len() - self.marker_defaults] {
            row[*position] = expressions::value(default, &[], &*self.environment)?;
        }
        Ok(row)
    }

    fn text_row(&self, line: u64, fields: Vec<Field>) -> SqlResult<Row> {
        // If no columns are being copied, an empty line is a valid row, although it parses as one
        // field.
        let is_blank = match &fields[..] {
            [Field::Text(text)] => text.is_empty(),
            [Field::Null] => true,
            _ => false,
        };
        if fields.len() > self.columns.len() && !(self.columns.is_empty() && is_blank) {
            return Err(SqlError::new(
                sqlstate::BAD_COPY_FILE_FORMAT,
                "extra data after last expected column",
            ));
        }
        let missing = self.columns.get(fields.len());
        let mut row = self.empty_row()?;
        for (field, InputColumn { position, ty, name }) in fields.into_iter().zip(&self.columns) {
            row[*position] = match field {
                Field::Null => self
                    .check_null(ty.oid)
                    .map_err(|error| self.null_in_column(error, line, name))?,
                Field::Default => self.marked_default(*position, name)?,
                Field::Text(text) => {
                    functions::input_output::input(&*self.environment, ty.oid, &text, ty.modifier)
                        .map_err(|error| self.in_column(error, line, name, &text))?
                }
            };
        }
        match missing {
            Some(InputColumn { name, .. }) => Err(SqlError::new(
                sqlstate::BAD_COPY_FILE_FORMAT,
                format!("missing data for column \"{name}\""),
            )),
            None => Ok(row),
        }
    }

    fn marked_default(&self, position: usize, name: &str) -> SqlResult<Datum> {
        match self.defaults.iter().find(|(column, _)| *column == position) {
            Some((_, default)) => expressions::value(default, &[], &*self.environment),
            None => Err(SqlError::new(
                sqlstate::BAD_COPY_FILE_FORMAT,
                "unexpected default marker in COPY data",
            )
            .detail(format!("Column \"{name}\" has no default value."))),
        }
    }

    fn in_column(&self, error: SqlError, line: u64, name: &str, value: &str) -> SqlError {
        let shown: String = value.chars().take(100).collect();
        error.context(format!("COPY {}, line {line}, column {name}: \"{shown}\"", self.table))
    }

    /// Returns NULL, or fails if the column's domain forbids it.
    fn check_null(&self, type_oid: Oid) -> SqlResult<Datum> {
        use functions::{EvalContext, TypeCatalog, type_catalog::TypeKind};
        let facts = self.environment.catalog.facts(type_oid);
        if facts.is_some_and(|facts| facts.kind == TypeKind::Domain) {
            self.environment.check_domain(type_oid, &Datum::Null)?;
        }
        Ok(Datum::Null)
    }

    fn null_in_column(&self, error: SqlError, line: u64, name: &str) -> SqlError {
        error.context(format!("COPY {}, line {line}, column {name}: null input", self.table))
    }

    fn line(&self) -> u64 {
        match &self.reader {
            Reader::Lines(reader) => reader.line_number(),
            Reader::Binary(_, line) => *line,
        }
    }

    fn binary_row(&self, fields: Vec<Option<Vec<u8>>>) -> SqlResult<Row> {
        if fields.len() != self.columns.len() {
            return Err(SqlError::new(
                sqlstate::BAD_COPY_FILE_FORMAT,
                format!("row field count is {}, expected {}", fields.len(), self.columns.len()),
            ));
        }
        let mut row = self.empty_row()?;
        for (field, InputColumn { position, ty, .. }) in fields.into_iter().zip(&self.columns) {
            row[*position] = match field {
                None => self.check_null(ty.oid)?,
                Some(bytes) => {
                    let codec = self.environment.codec(self.options.charset.unwrap_or_default());
                    codec.read(*ty, Format::Binary, &bytes)?
                }
            };
        }
        Ok(row)
    }
}

/// Fails unless the statement may copy rows into this kind of relation.
fn check_destination(
    environment: &StatementEnvironment,
    relation: &catalog::Relation,
) -> SqlResult<()> {
    if environment.modes.is_read_only() && !relation.is_temporary() {
        return Err(crate::transaction::read_only_error("COPY FROM"));
    }
    if relation.kind == catalog::RelationKind::View {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot copy to view \"{}\"", relation.name),
        )
        .hint("Use INSERT. COPY does not fire INSTEAD OF triggers."));
    }
    if relation.kind != catalog::RelationKind::Table {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot copy to \"{}\": it is not a table", relation.name),
        ));
    }
    Ok(())
}

/// Whether the error is a data exception or a constraint violation. COPY with `ON_ERROR ignore`
/// skips rows with these errors, but still fails on a cancellation or a server failure.
fn is_data_error(error: &SqlError) -> bool {
    matches!(error.sqlstate().get(..2), Some("22" | "23"))
}

fn notice(environment: &StatementEnvironment, message: String) {
    environment
        .session
        .notice(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message).severity(Severity::Notice));
}
