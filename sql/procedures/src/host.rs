//! What the interpreter asks of whoever runs its SQL.

use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType};

use crate::tree::Direction;

/// A variable as a statement may name it.
#[derive(Clone, Debug)]
pub struct Binding {
    /// Names that may stand before it with a dot.
    pub qualifiers: Vec<String>,
    /// Whether its name alone means it.
    pub bare: bool,
    pub name: String,
    pub ty: SqlType,
    pub value: Datum,
}

/// The kind of a statement, as far as INTO and FOUND depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Query,
    Write,
    Utility,
}

/// The lower and upper bound in one dimension; `None` is the array's own.
pub type SliceBounds = [Option<i32>; 2];

/// What a statement answered.
#[derive(Debug, Default)]
pub struct Rows {
    pub columns: Vec<(String, SqlType)>,
    pub rows: Vec<Row>,
    /// Rows returned or changed.
    pub count: u64,
}

/// A type by name; of a composite one also its fields.
#[derive(Clone, Debug)]
pub struct Shape {
    pub ty: SqlType,
    pub fields: Option<Vec<(String, SqlType)>>,
}

/// A place in the transaction to go back to.
pub type Mark = usize;

/// A cursor that OPEN makes.
#[derive(Debug)]
pub struct NewCursor {
    pub name: Option<String>,
    /// The query, as `pg_cursors` shows it.
    pub query: String,
    pub scrolls: bool,
    pub rows: Rows,
    /// As [`Host::with_row_keys`] says.
    pub tables: Vec<Oid>,
}

/// An expression that reads no table and calls no user-defined function, so it needs no statement of its own.
pub trait Expression {
    /// The positions of the bindings that it reads.
    fn inputs(&self) -> Vec<usize>;

    fn result_type(&self) -> SqlType;

    /// Whether the catalog, the transaction and the settings are those that it was prepared under.
    fn is_current(&self) -> bool;

    /// `values` has each input at its position.
    fn evaluate(&self, values: &[Datum]) -> SqlResult<Datum>;

    /// If it is `array_append(a, x)` or `a || x` for a binding `a`: the position of `a`, and `x` as an expression.
    fn as_append(&self) -> Option<(usize, Box<dyn Expression>)>;
}

/// The session and transaction around a function.
pub trait Host {
    /// Runs SQL until it has returned `limit` rows. With 0 it runs to its end, and the rows are only counted.
    fn execute(&self, sql: &str, variables: &[Binding], limit: usize)
    -> SqlResult<(Command, Rows)>;

    /// As [`Host::execute`], for the rows alone.
    fn query(&self, sql: &str, variables: &[Binding], limit: usize) -> SqlResult<Rows> {
        self.execute(sql, variables, limit).map(|(_, rows)| rows)
    }

    /// Prepares `SELECT expression` for variables of these types; `None` if it must run as a statement.
    fn prepare(
        &self,
        sql: &str,
        variables: &[Binding],
    ) -> SqlResult<Option<Box<dyn Expression + '_>>>;

    /// The variables that a CALL passes for its procedure's output parameters.
    fn call_targets(&self, sql: &str, variables: &[Binding]) -> SqlResult<Vec<Vec<String>>>;

    fn setting(&self, name: &str) -> Option<String>;

    /// A cursor's query with the keys of its tables' rows behind its columns, and these tables; `None` if they cannot be
    /// told, or would change the query.
    fn with_row_keys(&self, sql: &str, variables: &[Binding]) -> Option<(String, Vec<Oid>)>;

    /// A value as an assignment to a variable of another type makes it.
    fn coerce(&self, value: Datum, from: Oid, to: SqlType) -> SqlResult<Datum>;

    /// The text form of a value.
    fn text(&self, value: &Datum, ty: Oid) -> SqlResult<String>;

    fn type_named(&self, text: &str) -> SqlResult<Shape>;

    /// The fields of a composite type, or of a record of known shape.
    fn fields_of(&self, ty: SqlType) -> Option<Vec<(String, SqlType)>>;

    /// The type of anonymous records with these fields.
    fn record_type(&self, fields: &[(String, SqlType)]) -> SqlType;

    /// The type under any domains.
    fn base_type(&self, ty: SqlType) -> SqlType;

    /// An array of type `ty`, or NULL, with a slice replaced.
    fn with_slice(
        &self,
        array: Datum,
        ty: SqlType,
        bounds: &[SliceBounds],
        value: Datum,
    ) -> SqlResult<Datum>;

    /// The element type of an array, or 0.
    fn element_type(&self, array: Oid) -> Oid;

    /// A `jsonb` value, or NULL, with the part at this path (keys as text, places in arrays as integers) set.
    fn with_json_part(&self, json: &Datum, path: &[Datum], value: Datum) -> SqlResult<Datum>;

    /// Makes a cursor of the rows; without a name it gets one that is free. Answers with its name.
    fn open_cursor(&self, cursor: NewCursor) -> SqlResult<String>;

    /// Rows of a cursor of the session; MOVE goes as far and gives only their number.
    fn fetch(&self, cursor: &str, direction: Direction, is_move: bool) -> SqlResult<Rows>;

    fn close_cursor(&self, cursor: &str) -> SqlResult<()>;

    /// A block with handlers begins.
    fn mark(&self) -> Mark;

    /// It failed: takes back what it did.
    fn roll_back_to(&self, mark: Mark) -> SqlResult<()>;

    /// Its statements are done, or taken back.
    fn forget_mark(&self);

    fn notice(&self, notice: SqlError);

    /// Fails once the statement was cancelled or ran out of time.
    fn check_interrupts(&self) -> SqlResult<()>;
}
