//! The interface through which the interpreter runs SQL and reaches the session.

use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType};

use crate::tree::Direction;

/// A variable that a SQL statement can refer to. In a list of bindings, a later one hides an
/// earlier one of the same name.
#[derive(Clone, Debug)]
pub struct Binding {
    /// The names that may qualify the variable, as in `label.name`.
    pub qualifiers: Vec<String>,
    /// Whether the variable can be referred to by its name alone, without a qualifier.
    pub bare: bool,
    pub name: String,
    pub ty: SqlType,
    /// The position of the variable's value among the statement's parameters. In a list of `n`
    /// bindings, each position from 0 to `n - 1` occurs exactly once.
    pub parameter: usize,
    /// Whether the variable can be referred to by its position, such as `$1`. These variables have
    /// the lowest positions.
    pub positional: bool,
}

/// Identifies a statement in a function's body, together with the names and types of its variables.
/// An id is meaningful only within one [`crate::Scopes`], the cache of a function's variable
/// scopes. Two executions that have the same id and use the same cache can share a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StatementId {
    pub(crate) statement: usize,
    pub(crate) scope: usize,
}

/// The kind of a statement, which determines how INTO and FOUND behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Query,
    Write,
    Utility,
}

/// The lower and upper bound of a slice in one dimension. `None` stands for the array's own bound.
pub type SliceBounds = [Option<i32>; 2];

/// The result of a statement.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Vec<(String, SqlType)>,
    pub rows: Vec<Row>,
    /// Rows returned or changed.
    pub count: u64,
}

/// A resolved type, with its fields if it is composite.
#[derive(Clone, Debug)]
pub struct Shape {
    pub ty: SqlType,
    pub fields: Option<Vec<(String, SqlType)>>,
}

/// Identifies the subtransaction of a block with exception handlers.
pub type Mark = usize;

/// A cursor that OPEN creates.
#[derive(Debug)]
pub struct NewCursor {
    pub name: Option<String>,
    /// The query, as `pg_cursors` shows it.
    pub query: String,
    pub scrolls: bool,
    /// Whether a FOR loop reads the cursor.
    pub is_in_loop: bool,
}

/// How many rows of a statement are computed and returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowLimit {
    /// A query stops after this many rows.
    StopAfter(usize),
    /// The statement runs to its end. Further rows are only counted.
    KeepFirst(usize),
}

impl RowLimit {
    pub const ALL: RowLimit = RowLimit::KeepFirst(usize::MAX);
    pub const DISCARD: RowLimit = RowLimit::KeepFirst(0);
}

/// The statement that fetches from a [`RowSource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    ReturnQuery,
    /// A FOR loop. With `may_stop`, the first rows may be the only ones that it fetches.
    Loop {
        may_stop: bool,
    },
}

/// A query whose rows are computed as they are asked for. It does not see later writes.
pub trait RowSource {
    fn columns(&self) -> Vec<(String, SqlType)>;

    /// Appends up to `limit` rows. Returns `false`, and appends none, at the end.
    fn fetch(&mut self, limit: usize, rows: &mut Vec<Row>) -> SqlResult<bool>;

    /// Whether a loop may fetch rows ahead. As in PostgreSQL, it may not if it could commit.
    fn may_prefetch(&self) -> bool;
}

/// An expression that reads no table and calls no user-defined function, so it needs no statement
/// of its own.
pub trait Expression: Send {
    /// The parameters that this expression reads.
    fn inputs(&self) -> Vec<usize>;

    fn result_type(&self) -> SqlType;

    /// Whether the catalog, the transaction and the settings are unchanged since preparation.
    fn is_current(&self) -> bool;

    /// Evaluates the expression. `values` holds the value of each parameter that the expression
    /// reads. If evaluation exceeds a resource limit, the stack unwinds to the caller's
    /// [`limits::catch`].
    fn evaluate(&self, values: &[Datum]) -> SqlResult<Datum>;

    /// Evaluates plain `integer` or `bigint` arithmetic without making a `Datum`. `None` means that
    /// the caller must use [`Expression::evaluate`], which also reports all errors.
    fn evaluate_integer(&self, _values: &[Datum]) -> Option<i64> {
        None
    }

    /// If this expression is `array_append(a, x)` or `a || x`, where `a` is a parameter, returns a
    /// pair: the position of `a` among the parameters, and the expression `x`.
    fn as_append(&self) -> Option<(usize, Box<dyn Expression>)>;
}

/// The interface through which a running function uses its session and transaction.
pub trait Host: Send + Sync {
    /// Runs SQL. `values` holds the values of the variables, by [`Binding::parameter`].
    fn execute(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
        values: Vec<Datum>,
        limit: RowLimit,
    ) -> SqlResult<(Command, Rows)>;

    /// Runs SQL like [`Host::execute`], but without a statement id, and returns only the rows.
    fn query(
        &self,
        sql: &str,
        variables: &[Binding],
        values: Vec<Datum>,
        limit: RowLimit,
    ) -> SqlResult<Rows> {
        self.execute(sql, None, variables, values, limit).map(|(_, rows)| rows)
    }

    /// Prepares `SELECT expression` for the types of `variables`. Returns `None` if the SQL cannot
    /// be evaluated as a plain expression and must run as a statement.
    fn prepare(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
    ) -> SqlResult<Option<Box<dyn Expression>>>;

    /// Returns the variables that a CALL statement passes as the procedure's OUT and INOUT
    /// arguments. Each variable is given as the parts of its possibly qualified name.
    fn call_targets(&self, sql: &str, variables: &[Binding]) -> SqlResult<Vec<Vec<String>>>;

    /// A number that changes whenever the catalog, the transaction or a setting does.
    fn epoch(&self) -> u64;

    fn setting(&self, name: &str) -> Option<String>;

    /// Starts SQL like [`Host::execute`], without computing its rows yet.
    fn start(
        &self,
        sql: &str,
        id: Option<StatementId>,
        variables: &[Binding],
        values: Vec<Datum>,
        reader: Reader,
    ) -> SqlResult<Box<dyn RowSource>>;

    /// Converts a value as an assignment to a variable of type `to` does.
    fn coerce(&self, value: Datum, from: Oid, to: SqlType) -> SqlResult<Datum>;

    /// Records the actual type of a row that the function returns as `record`.
    fn note_returned(&self, row: &Datum, ty: SqlType);

    /// The type that [`Host::note_returned`] has recorded for `row`. Plain `record` if the row may have
    /// had field names that are no longer known.
    fn returned_type(&self, row: &Datum) -> Option<SqlType>;

    /// The text form of a value.
    fn text(&self, value: &Datum, ty: Oid) -> SqlResult<String>;

    /// The type of a variable. It has the collation of the call, or with `%TYPE` that of the column.
    fn type_named(&self, text: &str) -> SqlResult<Shape>;

    /// Gives a type the collation of this name, or else that of the call's arguments.
    fn collated(&self, ty: SqlType, name: Option<&[String]>) -> SqlResult<SqlType>;

    /// The fields of a composite type, or of a record of known shape.
    fn fields_of(&self, ty: SqlType) -> Option<Vec<(String, SqlType)>>;

    /// The type of anonymous records with these fields.
    fn record_type(&self, fields: &[(String, SqlType)]) -> SqlType;

    /// The base type of a domain; any other type is returned unchanged.
    fn base_type(&self, ty: SqlType) -> SqlType;

    /// Replaces a slice of `array`, which has type `ty` and may be NULL.
    fn with_slice(
        &self,
        array: Datum,
        ty: SqlType,
        bounds: &[SliceBounds],
        value: Datum,
    ) -> SqlResult<Datum>;

    /// The element type of the array type `array`, or 0 if it is not an array type.
    fn element_type(&self, array: Oid) -> Oid;

    /// Sets the part of `json` (a `jsonb` value or NULL) at `path`. Object keys in the path are
    /// text; array positions are integers.
    fn with_json_part(&self, json: &Datum, path: &[Datum], value: Datum) -> SqlResult<Datum>;

    /// Starts the cursor's query, and returns the cursor's name. An unnamed cursor gets an unused one.
    fn open_cursor(
        &self,
        cursor: NewCursor,
        variables: &[Binding],
        values: Vec<Datum>,
    ) -> SqlResult<String>;

    /// Fetches from one of the session's cursors. With `is_move`, only the row count is returned.
    fn fetch(&self, cursor: &str, direction: Direction, is_move: bool) -> SqlResult<Rows>;

    fn close_cursor(&self, cursor: &str) -> SqlResult<()>;

    /// Starts the subtransaction of a block with exception handlers.
    fn mark(&self) -> Mark;

    /// Rolls back the changes made since the savepoint `mark`, after a block raised an error that
    /// its handler has `caught`.
    fn roll_back_to(&self, mark: Mark, caught: &SqlError) -> SqlResult<()>;

    /// Ends the innermost subtransaction, after its block completed or was rolled back.
    fn forget_mark(&self);

    fn notice(&self, notice: SqlError);

    /// Fails if the statement has been cancelled or has timed out.
    fn check_interrupts(&self) -> SqlResult<()>;
}
