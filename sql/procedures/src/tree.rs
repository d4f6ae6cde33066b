//! The PL/pgSQL syntax tree. Each embedded expression or SQL statement is kept as text, with a
//! number that identifies it.

/// The hidden variable that holds the operand of CASE.
pub const CASE_OPERAND: &str = "case operand";

/// The prefix that turns an expression into a query.
const SELECT: &str = "SELECT ";

/// One occurrence of an expression or a SQL statement in a function body.
#[derive(Clone, Debug, PartialEq)]
pub struct Sql {
    /// Identifies this piece of SQL within its function body. The number therefore also determines
    /// which variables are in scope. Numbering starts at 0 and has no gaps.
    pub number: usize,
    statement: String,
    /// The offset in `statement` of the text as written.
    start: usize,
}

impl Sql {
    pub(crate) fn of_expression(number: usize, text: &str) -> Sql {
        Sql { number, statement: [SELECT, text].concat(), start: SELECT.len() }
    }

    pub(crate) fn of_statement(number: usize, statement: String) -> Sql {
        Sql { number, statement, start: 0 }
    }

    /// The text as written.
    pub fn text(&self) -> &str {
        &self.statement[self.start..]
    }

    /// The statement to run, which is `SELECT expression` for an expression.
    pub fn statement(&self) -> &str {
        &self.statement
    }
}

/// A block with its variables and exception handlers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Block {
    pub label: Option<String>,
    pub declarations: Vec<Declaration>,
    pub body: Vec<Statement>,
    pub handlers: Vec<Handler>,
    /// The mode that the `#variable_conflict` directive sets. Only the outermost block has one.
    pub variable_conflict: Option<crate::VariableConflict>,
    /// The variables that shadow outer ones; set in the outermost block only.
    pub shadowing: Vec<String>,
    /// The number of [`Sql`] nodes in the body; set in the outermost block only.
    pub sql_count: usize,
}

/// A field, subscript or slice in an assignment target.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    Field(String),
    Index(Sql),
    Slice(Option<Sql>, Option<Sql>),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Declaration {
    pub name: String,
    pub constant: bool,
    pub type_name: String,
    /// The parts of the name after COLLATE.
    pub collation: Option<Vec<String>>,
    pub not_null: bool,
    pub default: Option<Sql>,
    pub line: u32,
    /// The original variable of `name ALIAS FOR original`.
    pub alias: Option<String>,
    /// Set for a cursor declaration, `name CURSOR FOR …`.
    pub cursor: Option<std::sync::Arc<Cursor>>,
}

/// A cursor variable that is bound to its query.
#[derive(Clone, Debug, PartialEq)]
pub struct Cursor {
    pub name: String,
    pub scrolls: bool,
    /// The name and type name of each parameter.
    pub parameters: Vec<(String, String)>,
    pub query: String,
}

/// A cursor's arguments, by position or name.
pub type CursorArguments = Vec<(Option<String>, Sql)>;

/// The direction and row count of FETCH or MOVE. The count `ALL` is stored as `i64::MAX`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Direction {
    Forward(i64),
    Backward(i64),
    Absolute(i64),
    Relative(i64),
}

/// The direction of FETCH or MOVE as parsed. `count`, if present, is an expression that gives the
/// row count at run time.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub direction: Direction,
    pub count: Option<Sql>,
}

/// The two forms of OPEN: a bound cursor with its arguments, or `FOR query`.
#[derive(Clone, Debug, PartialEq)]
pub enum Opened {
    Bound(CursorArguments),
    Query { source: Source, scrolls: bool },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// The errors that this handler catches: SQLSTATEs, or whole classes ending in `000`. `None`
    /// stands for OTHERS.
    pub conditions: Vec<Option<String>>,
    pub body: Vec<Statement>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// The 1-based line number of the statement within the function body.
    pub line: u32,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Destination {
    pub targets: Vec<Vec<String>>,
    pub strict: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Dynamic {
    pub text: Sql,
    pub using: Vec<Sql>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    Sql(Sql),
    Dynamic(Dynamic),
}

impl Source {
    /// The text of a static query, or the expression that computes a dynamic one.
    pub fn text(&self) -> &str {
        match self {
            Source::Sql(sql) => sql.text(),
            Source::Dynamic(dynamic) => dynamic.text.text(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    Block(Block),
    Null,
    Assign {
        target: Vec<String>,
        /// The subscripts and fields that follow the variable, as in `a[1][2] := …`.
        parts: Vec<Part>,
        value: Sql,
    },
    If {
        branches: Vec<(Sql, Vec<Statement>)>,
        otherwise: Vec<Statement>,
    },
    /// A CASE statement. If it has an operand, each branch's condition compares a value with the
    /// hidden variable [`CASE_OPERAND`], which holds the operand.
    Case {
        operand: Option<Sql>,
        branches: Vec<(Sql, Vec<Statement>)>,
        otherwise: Option<Vec<Statement>>,
    },
    Loop {
        label: Option<String>,
        body: Vec<Statement>,
    },
    While {
        label: Option<String>,
        condition: Sql,
        body: Vec<Statement>,
    },
    ForInteger {
        label: Option<String>,
        variable: String,
        reverse: bool,
        from: Sql,
        to: Sql,
        step: Option<Sql>,
        body: Vec<Statement>,
    },
    ForQuery {
        label: Option<String>,
        targets: Vec<Vec<String>>,
        source: Source,
        body: Vec<Statement>,
        /// Whether the body has an EXIT or RETURN, so that the loop may not need all rows.
        may_stop: bool,
    },
    /// A loop over the rows of a bound cursor.
    ForCursor {
        label: Option<String>,
        variable: String,
        cursor: String,
        arguments: CursorArguments,
        body: Vec<Statement>,
    },
    Open {
        cursor: Vec<String>,
        what: Opened,
    },
    Fetch {
        cursor: Vec<String>,
        step: Step,
        /// The INTO targets of FETCH; `None` for MOVE.
        into: Option<Vec<Vec<String>>>,
    },
    Close {
        cursor: Vec<String>,
    },
    Foreach {
        label: Option<String>,
        targets: Vec<Vec<String>>,
        /// The `SLICE` count: the number of dimensions assigned per iteration. 0 assigns single
        /// elements.
        slice: usize,
        array: Sql,
        body: Vec<Statement>,
    },
    /// An EXIT or CONTINUE statement.
    Leave {
        is_continue: bool,
        label: Option<String>,
        condition: Option<Sql>,
    },
    Return(Option<Sql>),
    ReturnNext(Option<Sql>),
    ReturnQuery(Source),
    Perform(Sql),
    Call(Sql),
    Execute {
        source: Dynamic,
        into: Option<Destination>,
    },
    Sql {
        text: Sql,
        into: Option<Destination>,
    },
    Raise(Raise),
    Assert {
        condition: Sql,
        message: Option<Sql>,
    },
    Diagnostics {
        stacked: bool,
        items: Vec<(Vec<String>, String)>,
    },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Raise {
    /// The level of the RAISE, such as `notice`, in lower case. It is `exception` if none was
    /// written.
    pub level: String,
    pub format: Option<String>,
    /// The format literal as written, if it contains a backslash or consists of several adjacent
    /// strings. Such a literal is evaluated as a SQL expression.
    pub format_literal: Option<Sql>,
    pub arguments: Vec<Sql>,
    /// A condition's name or SQLSTATE.
    pub condition: Option<String>,
    /// The USING options: each name, in lower case, with its expression.
    pub options: Vec<(String, Sql)>,
    /// `RAISE;`, which rethrows the error being handled.
    pub reraise: bool,
}

/// A piece of SQL in a body.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Text<'a> {
    Expression(&'a str),
    Statement(&'a str),
}

impl Block {
    /// Calls `visit` with every embedded expression and statement and its line. Stops at the first
    /// error.
    pub fn each_text<E>(
        &self,
        visit: &mut dyn FnMut(Text<'_>, u32) -> Result<(), E>,
    ) -> Result<(), E> {
        for declaration in &self.declarations {
            if let Some(default) = &declaration.default {
                visit(Text::Expression(default.text()), declaration.line)?;
            }
            if let Some(cursor) = &declaration.cursor {
                visit(Text::Statement(&cursor.query), declaration.line)?;
            }
        }
        each(&self.body, visit)?;
        self.handlers.iter().try_for_each(|handler| each(&handler.body, visit))
    }
}

/// Whether the statements contain an EXIT or RETURN, outside exception handlers.
pub(crate) fn has_exit(statements: &[Statement]) -> bool {
    limits::check();
    statements.iter().any(|statement| match &statement.kind {
        Kind::Leave { is_continue: false, .. } | Kind::Return(_) => true,
        Kind::Block(block) => has_exit(&block.body),
        other => children(other).bodies.into_iter().any(has_exit),
    })
}

type Visit<'v, E> = &'v mut dyn FnMut(Text<'_>, u32) -> Result<(), E>;

fn each<E>(statements: &[Statement], visit: Visit<'_, E>) -> Result<(), E> {
    for statement in statements {
        if let Kind::Block(block) = &statement.kind {
            block.each_text(visit)?;
        }
        let Children { query, expressions, bodies } = children(&statement.kind);
        if let Some(query) = query {
            visit(Text::Statement(query), statement.line)?;
        }
        for expression in expressions {
            visit(Text::Expression(expression.text()), statement.line)?;
        }
        for body in bodies {
            each(body, visit)?;
        }
    }
    Ok(())
}

/// The SQL and the nested statements directly inside one statement.
pub(crate) struct Children<'a> {
    query: Option<&'a str>,
    pub expressions: Vec<&'a Sql>,
    pub bodies: Vec<&'a [Statement]>,
}

/// Returns the SQL text of a static query. For a dynamic query (EXECUTE), returns `None` instead,
/// and appends to `expressions` both the expression that computes the query text and the USING
/// expressions.
fn source_text<'a>(source: &'a Source, expressions: &mut Vec<&'a Sql>) -> Option<&'a str> {
    match source {
        Source::Sql(sql) => Some(sql.text()),
        Source::Dynamic(dynamic) => {
            expressions.push(&dynamic.text);
            expressions.extend(&dynamic.using);
            None
        }
    }
}

/// Returns the SQL and the nested statements directly inside a statement. For a nested block it
/// returns nothing, because [`Block::each_text`] visits that block itself.
pub(crate) fn children(kind: &Kind) -> Children<'_> {
    let mut query = None;
    let mut expressions: Vec<&Sql> = Vec::new();
    let mut bodies: Vec<&[Statement]> = Vec::new();
    match kind {
        Kind::Block(_) | Kind::Null | Kind::Diagnostics { .. } | Kind::Close { .. } => {}
        Kind::Assign { value, parts, .. } => {
            expressions.push(value);
            for part in parts {
                match part {
                    Part::Field(_) => {}
                    Part::Index(index) => expressions.push(index),
                    Part::Slice(lower, upper) => expressions.extend(lower.iter().chain(upper)),
                }
            }
        }
        Kind::Perform(value) => expressions.push(value),
        Kind::If { branches, otherwise } => {
            expressions.extend(branches.iter().map(|branch| &branch.0));
            bodies.extend(branches.iter().map(|branch| branch.1.as_slice()));
            bodies.push(otherwise);
        }
        Kind::Case { operand, branches, otherwise } => {
            expressions.extend(operand);
            expressions.extend(branches.iter().map(|branch| &branch.0));
            bodies.extend(branches.iter().map(|branch| branch.1.as_slice()));
            bodies.extend(otherwise.as_deref());
        }
        Kind::Loop { body, .. } => bodies.push(body),
        Kind::While { condition, body, .. } => {
            expressions.push(condition);
            bodies.push(body);
        }
        Kind::ForInteger { from, to, step, body, .. } => {
            expressions.extend([from, to].into_iter().chain(step));
            bodies.push(body);
        }
        Kind::ForQuery { source, body, .. } => {
            query = source_text(source, &mut expressions);
            bodies.push(body);
        }
        Kind::ForCursor { arguments, body, .. } => {
            expressions.extend(arguments.iter().map(|argument| &argument.1));
            bodies.push(body);
        }
        Kind::Open { what: Opened::Bound(arguments), .. } => {
            expressions.extend(arguments.iter().map(|argument| &argument.1));
        }
        Kind::Open { what: Opened::Query { source, .. }, .. } => {
            query = source_text(source, &mut expressions);
        }
        Kind::Fetch { step, .. } => expressions.extend(&step.count),
        Kind::Foreach { array, body, .. } => {
            expressions.push(array);
            bodies.push(body);
        }
        Kind::Leave { condition, .. } => expressions.extend(condition),
        Kind::Return(value) | Kind::ReturnNext(value) => expressions.extend(value),
        Kind::ReturnQuery(source) => {
            query = source_text(source, &mut expressions);
        }
        Kind::Execute { source, .. } => {
            expressions.push(&source.text);
            expressions.extend(&source.using);
        }
        Kind::Sql { text: sql, .. } | Kind::Call(sql) => query = Some(sql.text()),
        Kind::Raise(raise) => {
            expressions.extend(&raise.arguments);
            expressions.extend(raise.options.iter().map(|option| &option.1));
        }
        Kind::Assert { condition, message } => {
            expressions.push(condition);
            expressions.extend(message);
        }
    }
    Children { query, expressions, bodies }
}
