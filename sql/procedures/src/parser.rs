//! The PL/pgSQL grammar. Embedded SQL is kept as text, not parsed: it ends at a keyword or
//! semicolon outside parentheses.

use types::{SqlError, sqlstate};

use crate::compile::{CompileContext, Enclosing, Names, Returns};
use crate::conditions;
use crate::scanner::{Token, scan};
use crate::tree::{
    Block, CASE_OPERAND, Cursor, Declaration, Destination, Dynamic, Handler, Kind, Part, Source,
    Sql, Statement,
};

/// The maximum nesting depth of statements.
const MAXIMUM_DEPTH: usize = 100;

/// An error in the body of a function.
#[derive(Clone, Debug, PartialEq)]
pub struct ParseError {
    pub sqlstate: &'static str,
    pub message: String,
    pub hint: Option<&'static str>,
    pub line: u32,
    /// The byte offset in the body; `None` where PostgreSQL reports no position.
    pub position: Option<usize>,
}

impl ParseError {
    pub(crate) fn without_position(self) -> ParseError {
        ParseError { position: None, ..self }
    }
}

impl From<ParseError> for SqlError {
    /// Converts the error. Its location is an offset in the function body, not in the enclosing
    /// statement.
    fn from(error: ParseError) -> SqlError {
        let mut failure = SqlError::new(error.sqlstate, error.message);
        failure.fields_mut().location =
            error.position.and_then(|position| u32::try_from(position).ok());
        match error.hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

pub(crate) type Parse<T> = Result<T, ParseError>;

/// Parses the body of an existing function. It skips the checks that [`compile`] ran when the
/// function was created.
pub fn parse(body: &str) -> Parse<Block> {
    parse_in(body, None)
}

/// Parses and checks the body of a new function or of DO.
pub fn compile(body: &str, context: &CompileContext) -> Parse<Block> {
    parse_in(body, Some(context))
}

fn parse_in(body: &str, context: Option<&CompileContext>) -> Parse<Block> {
    let names = context.map(|context| {
        let given = context.variables.iter().cloned().chain(["found".to_owned()]);
        given.map(|name| (name, false)).collect()
    });
    let mut parser = Parser {
        body,
        tokens: scan(body),
        at: 0,
        depth: 0,
        cursors: Vec::new(),
        names,
        returns: context.map(|context| context.returns),
        enclosing: Vec::new(),
        label: None,
        shadowing: Vec::new(),
        sql_count: 0,
    };
    let variable_conflict = parser.directives()?;
    let label = parser.label()?;
    let block = parser.block(label)?;
    parser.accept(";");
    if parser.at < parser.tokens.len() {
        return Err(parser.unexpected());
    }
    Ok(Block {
        variable_conflict,
        shadowing: parser.shadowing,
        sql_count: parser.sql_count,
        ..block
    })
}

pub(crate) struct Parser<'a> {
    pub(crate) body: &'a str,
    pub(crate) tokens: Vec<Token>,
    pub(crate) at: usize,
    depth: usize,
    /// The cursor variables in scope that are bound to queries.
    pub(crate) cursors: Vec<std::sync::Arc<Cursor>>,
    shadowing: Vec<String>,
    /// The number to assign to the next expression or SQL statement that is parsed.
    sql_count: usize,
    /// The variables in scope, which the compile-time checks need. `None` disables those checks. It
    /// is used for an existing function, which CREATE FUNCTION has already checked.
    pub(crate) names: Option<Names>,
    pub(crate) returns: Option<Returns>,
    pub(crate) enclosing: Vec<Enclosing>,
    /// The label of the statement being parsed.
    label: Option<String>,
}

impl Parser<'_> {
    pub(crate) fn peek(&self, ahead: usize) -> &str {
        self.tokens.get(self.at + ahead).map_or("", |token| token.text.as_str())
    }

    /// Whether the current token is one of the keywords `words`. A quoted name is no keyword.
    fn at_keyword(&self, words: &[&str]) -> bool {
        let token = self.tokens.get(self.at);
        token.is_some_and(|token| token.word && words.contains(&token.text.as_str()))
    }

    pub(crate) fn line(&self) -> u32 {
        self.tokens.get(self.at).or(self.tokens.last()).map_or(1, |token| token.line)
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> ParseError {
        self.failure(sqlstate::SYNTAX_ERROR, message)
    }

    /// An error located at the current token.
    pub(crate) fn failure(&self, sqlstate: &'static str, message: impl Into<String>) -> ParseError {
        let line = self.line();
        ParseError { line, ..self.error_at(self.at, sqlstate, message.into()) }
    }

    pub(crate) fn unexpected(&self) -> ParseError {
        match self.tokens.get(self.at) {
            Some(token) => self.error(format!(
                "syntax error at or near \"{}\"",
                &self.body[token.start..token.end]
            )),
            None => self.error("syntax error at end of input"),
        }
    }

    pub(crate) fn accept(&mut self, text: &str) -> bool {
        limits::check();
        let matches = self
            .tokens
            .get(self.at)
            .is_some_and(|token| token.text == text && (token.word || !token.name));
        self.at += usize::from(matches);
        matches
    }

    pub(crate) fn expect(&mut self, text: &str) -> Parse<()> {
        if self.accept(text) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub(crate) fn name(&mut self) -> Parse<String> {
        match self.tokens.get(self.at) {
            Some(token) if token.name => {
                self.at += 1;
                Ok(self.tokens[self.at - 1].text.clone())
            }
            _ => Err(self.unexpected()),
        }
    }

    pub(crate) fn target(&mut self) -> Parse<Vec<String>> {
        let mut parts = vec![self.alias()?];
        while self.accept(".") {
            parts.push(self.name()?);
        }
        Ok(parts)
    }

    /// Parses the subscripts and field selections that follow an assignment target, such as
    /// `[1][2:3].f`.
    fn parts(&mut self) -> Parse<Vec<Part>> {
        let mut parts = Vec::new();
        loop {
            if self.accept(".") {
                parts.push(Part::Field(self.name()?));
            } else if self.accept("[") {
                let first = self.optional_expression(&["]", ":"])?;
                parts.push(match self.accept(":") {
                    true => Part::Slice(first, self.optional_expression(&["]"])?),
                    false => Part::Index(first.ok_or_else(|| self.unexpected())?),
                });
                self.expect("]")?;
            } else {
                return Ok(parts);
            }
        }
    }

    fn optional_expression(&mut self, ends: &[&str]) -> Parse<Option<Sql>> {
        if ends.contains(&self.peek(0)) { Ok(None) } else { self.expression(ends).map(Some) }
    }

    pub(crate) fn targets(&mut self) -> Parse<Vec<Vec<String>>> {
        let mut targets = vec![self.target()?];
        while self.accept(",") {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    /// Returns the SQL text up to the first of `ends` outside parentheses and CASE. The terminator
    /// is not consumed.
    pub(crate) fn until(&mut self, ends: &[&str]) -> Parse<String> {
        let start = self.at;
        let (mut depth, mut cases) = (0usize, 0usize);
        while let Some(token) = self.tokens.get(self.at) {
            // After a dot, a keyword is a field name.
            if token.word && self.at > start && self.tokens[self.at - 1].text == "." {
                self.at += 1;
                continue;
            }
            if depth == 0
                && cases == 0
                && (token.word || !token.name)
                && ends.contains(&token.text.as_str())
            {
                break;
            }
            let is_alias = self.tokens[start..self.at]
                .last()
                .is_some_and(|previous| previous.word && previous.text == "as");
            match token.text.as_str() {
                _ if token.name && (is_alias || !token.word) => {}
                "(" | "[" => depth += 1,
                ")" | "]" => depth = depth.saturating_sub(1),
                "case" => cases += 1,
                "end" => cases = cases.saturating_sub(1),
                ";" => return Err(self.unexpected()),
                _ => {}
            }
            self.at += 1;
        }
        if self.at >= self.tokens.len() {
            return Err(self.unexpected());
        }
        if self.at == start {
            return Err(self.error("missing expression"));
        }
        Ok(self.text(start, self.at))
    }

    pub(crate) fn text(&self, from: usize, to: usize) -> String {
        self.body[self.tokens[from].start..self.tokens[to - 1].end].to_owned()
    }

    pub(crate) fn number_expression(&mut self, text: &str) -> Sql {
        self.sql_count += 1;
        Sql::of_expression(self.sql_count - 1, text)
    }

    fn number_statement(&mut self, text: String) -> Sql {
        self.sql_count += 1;
        Sql::of_statement(self.sql_count - 1, text)
    }

    /// Parses an expression up to the first of `ends`, as [`Parser::until`] does.
    pub(crate) fn expression(&mut self, ends: &[&str]) -> Parse<Sql> {
        let text = self.until(ends)?;
        Ok(self.number_expression(&text))
    }

    /// Parses an expression up to `end`, and consumes `end`.
    fn expression_through(&mut self, end: &str) -> Parse<Sql> {
        let expression = self.expression(&[end])?;
        self.expect(end)?;
        Ok(expression)
    }

    /// Parses a SQL statement up to its semicolon, which is not consumed.
    pub(crate) fn query(&mut self) -> Parse<Sql> {
        let text = self.until(&[";"])?;
        Ok(self.number_statement(text))
    }

    fn label(&mut self) -> Parse<Option<String>> {
        if !self.accept("<<") {
            return Ok(None);
        }
        let label = self.name()?;
        self.expect(">>")?;
        Ok(Some(label))
    }

    fn block(&mut self, label: Option<String>) -> Parse<Block> {
        let outer = self.names.as_ref().map_or(0, Vec::len);
        self.enclosing.push(Enclosing { label: label.clone(), is_loop: false });
        let cursors = self.cursors.clone();
        let block = self.block_inside(label);
        self.cursors = cursors;
        self.enclosing.pop();
        self.names.iter_mut().for_each(|names| names.truncate(outer));
        block
    }

    fn block_inside(&mut self, label: Option<String>) -> Parse<Block> {
        let mut block = Block { label, ..Block::default() };
        while self.accept("declare") {
            while !self.at_keyword(&["begin", "declare"]) {
                let start = self.at;
                let declaration = self.declaration()?;
                if block.declarations.iter().any(|known| known.name == declaration.name) {
                    let message =
                        format!("duplicate declaration at or near \"{}\"", declaration.name);
                    return Err(self.error_at(start, sqlstate::SYNTAX_ERROR, message));
                }
                if let Some(names) = &mut self.names {
                    if names.iter().any(|known| known.0 == declaration.name) {
                        self.shadowing.push(declaration.name.clone());
                    }
                    names.push((declaration.name.clone(), declaration.constant));
                }
                block.declarations.push(declaration);
            }
        }
        self.expect("begin")?;
        block.body = self.statements(&["end", "exception"])?;
        if self.accept("exception") {
            while self.accept("when") {
                let mut conditions = vec![self.condition()?];
                while self.accept("or") {
                    conditions.push(self.condition()?);
                }
                self.expect("then")?;
                let body = self.statements(&["when", "end"])?;
                block.handlers.push(Handler { conditions, body });
            }
        }
        self.expect("end")?;
        self.end_label(block.label.as_deref())?;
        Ok(block)
    }

    fn end_label(&mut self, label: Option<&str>) -> Parse<()> {
        if matches!(self.peek(0), ";" | "") {
            return Ok(());
        }
        let end = self.name()?;
        let message = match label {
            _ if self.names.is_none() || label == Some(&end) => return Ok(()),
            Some(label) => format!("end label \"{end}\" differs from block's label \"{label}\""),
            None => format!("end label \"{end}\" specified for unlabeled block"),
        };
        Err(self.error_at(self.at - 1, sqlstate::SYNTAX_ERROR, message))
    }

    fn condition(&mut self) -> Parse<Option<String>> {
        let name = self.name()?;
        match name.as_str() {
            "others" => Ok(None),
            "sqlstate" => self.sqlstate_text().map(Some),
            name => match conditions::state_of(name) {
                Some(state) => Ok(Some(state.to_owned())),
                None => {
                    let message = format!("unrecognized exception condition \"{name}\"");
                    Err(self.failure(sqlstate::UNDEFINED_OBJECT, message).without_position())
                }
            },
        }
    }

    pub(crate) fn sqlstate_text(&mut self) -> Parse<String> {
        let text = self.peek(0).trim_matches('\'').to_owned();
        if !conditions::is_sqlstate(&text) {
            return Err(self.error("invalid SQLSTATE code"));
        }
        self.at += 1;
        Ok(text)
    }

    fn declaration(&mut self) -> Parse<Declaration> {
        let line = self.line();
        let name = self.name()?;
        if matches!(self.peek(0), "cursor" | "no" | "scroll") {
            return self.cursor_declaration(name, line);
        }
        self.cursors.retain(|known| known.name != name);
        if self.accept("alias") {
            self.expect("for")?;
            let alias = Some(self.alias()?);
            self.expect(";")?;
            return Ok(Declaration { name, alias, line, ..Declaration::default() });
        }
        let constant = self.accept("constant");
        let type_name = self.until(&[";", ":=", "=", "default", "not", "collate"])?;
        let collation = self.accept("collate").then(|| self.target()).transpose()?;
        let not_null = self.accept("not");
        if not_null {
            self.expect("null")?;
        }
        let has_default = self.accept(":=") || self.accept("=") || self.accept("default");
        let default = if has_default { Some(self.expression(&[";"])?) } else { None };
        self.expect(";")?;
        if not_null && default.is_none() {
            let message = format!(
                "variable \"{name}\" must have a default value, since it's declared NOT NULL"
            );
            return Err(ParseError { line, ..self.failure("22004", message) });
        }
        Ok(Declaration {
            name,
            constant,
            type_name,
            collation,
            not_null,
            default,
            line,
            ..Declaration::default()
        })
    }

    fn statements(&mut self, ends: &[&str]) -> Parse<Vec<Statement>> {
        if self.depth >= MAXIMUM_DEPTH {
            return Err(self.failure(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"));
        }
        self.depth += 1;
        let mut statements = Vec::new();
        while !self.at_keyword(ends) {
            if self.at >= self.tokens.len() {
                return Err(self.unexpected());
            }
            statements.push(self.statement()?);
        }
        self.depth -= 1;
        Ok(statements)
    }

    fn statement(&mut self) -> Parse<Statement> {
        limits::check();
        let line = self.line();
        let label = self.label()?;
        self.label.clone_from(&label);
        let start = self.at;
        let word = self.tokens.get(self.at).filter(|token| token.word).map(|p| p.text.clone());
        // Most keywords are also valid variable names.
        let is_assignment = self.at_assignment();
        self.at += 1;
        let kind = match word.as_deref() {
            _ if is_assignment => self.assignment(start)?,
            Some("declare" | "begin") => {
                self.at = start;
                Kind::Block(self.block(label)?)
            }
            Some("null") if self.peek(0) == ";" => Kind::Null,
            Some("if") => self.if_statement()?,
            Some("case") => self.case_statement()?,
            Some("loop") => Kind::Loop { label, body: self.loop_body()? },
            Some("while") => {
                let condition = self.expression_through("loop")?;
                Kind::While { label, condition, body: self.loop_body()? }
            }
            Some("for") => self.for_statement(label)?,
            Some("foreach") => {
                let targets = self.targets()?;
                let slice = if self.accept("slice") { self.number()? } else { 0 };
                self.expect("in")?;
                self.expect("array")?;
                let array = self.expression_through("loop")?;
                Kind::Foreach { label, targets, slice, array, body: self.loop_body()? }
            }
            Some(word @ ("exit" | "continue")) => {
                let is_continue = word == "continue";
                let label = match self.peek(0) {
                    ";" | "when" => None,
                    _ => Some(self.name()?),
                };
                self.require_exit_target(is_continue, label.as_ref(), start)?;
                let condition =
                    if self.accept("when") { Some(self.expression(&[";"])?) } else { None };
                Kind::Leave { is_continue, label, condition }
            }
            Some("return") => self.return_statement()?,
            Some("perform") if self.peek(0) == ";" => Kind::Perform(self.number_expression("")),
            Some("perform") => Kind::Perform(self.expression(&[";"])?),
            Some("execute") => self.execute_statement()?,
            Some("raise") => Kind::Raise(self.raise_statement()?),
            Some("assert") => {
                let condition = self.expression(&[",", ";"])?;
                let message = if self.accept(",") { Some(self.expression(&[";"])?) } else { None };
                Kind::Assert { condition, message }
            }
            Some("get") => self.diagnostics_statement()?,
            Some("open") => self.open_statement()?,
            Some(word @ ("fetch" | "move")) => self.fetch_statement(word == "move")?,
            Some("close") => Kind::Close { cursor: self.target()? },
            Some("call") => {
                self.at = start;
                Kind::Call(self.query()?)
            }
            _ => self.sql_statement(start)?,
        };
        self.expect(";")?;
        Ok(Statement { line, kind })
    }

    /// Parses the body of a loop that declares its own loop variable, with `variable` in scope.
    pub(crate) fn loop_body_with(&mut self, variable: &str) -> Parse<Vec<Statement>> {
        self.names.iter_mut().for_each(|names| names.push((variable.to_owned(), false)));
        let body = self.loop_body();
        self.names.iter_mut().for_each(|names| drop(names.pop()));
        body
    }

    pub(crate) fn loop_body(&mut self) -> Parse<Vec<Statement>> {
        self.enclosing.push(Enclosing { label: self.label.take(), is_loop: true });
        let body = self.statements(&["end"])?;
        let label = self.enclosing.pop().and_then(|enclosing| enclosing.label);
        self.expect("end")?;
        self.expect("loop")?;
        self.end_label(label.as_deref())?;
        Ok(body)
    }

    fn if_statement(&mut self) -> Parse<Kind> {
        let mut branches = Vec::new();
        let mut otherwise = Vec::new();
        loop {
            let condition = self.expression_through("then")?;
            let body = self.statements(&["elsif", "elseif", "else", "end"])?;
            branches.push((condition, body));
            if self.accept("elsif") || self.accept("elseif") {
                continue;
            }
            if self.accept("else") {
                otherwise = self.statements(&["end"])?;
            }
            self.expect("end")?;
            self.expect("if")?;
            return Ok(Kind::If { branches, otherwise });
        }
    }

    fn case_statement(&mut self) -> Parse<Kind> {
        let operand = if self.peek(0) == "when" { None } else { Some(self.expression(&["when"])?) };
        let mut branches = Vec::new();
        while self.accept("when") {
            let values = self.until(&["then"])?;
            self.expect("then")?;
            let condition = self.number_expression(&match &operand {
                Some(_) => format!("\"{CASE_OPERAND}\" IN ({values})"),
                None => values,
            });
            branches.push((condition, self.statements(&["when", "else", "end"])?));
        }
        let otherwise = if self.accept("else") { Some(self.statements(&["end"])?) } else { None };
        self.expect("end")?;
        self.expect("case")?;
        Ok(Kind::Case { operand, branches, otherwise })
    }

    fn for_statement(&mut self, label: Option<String>) -> Parse<Kind> {
        let targets = self.targets()?;
        self.expect("in")?;
        if self.accept("execute") {
            let source = Source::Dynamic(self.dynamic(&["loop"])?);
            self.expect("loop")?;
            return Ok(for_query(label, targets, source, self.loop_body()?));
        }
        if let [variable] = targets.as_slice()
            && let [variable] = variable.as_slice()
            && self.cursors.iter().any(|known| known.name == self.peek(0))
            && matches!(self.peek(1), "loop" | "(")
        {
            return self.for_cursor(label, variable.clone());
        }
        let reverse = self.accept("reverse");
        let from = self.until(&["..", "loop"])?;
        if !self.accept("..") {
            self.expect("loop")?;
            let source = Source::Sql(self.number_statement(from));
            return Ok(for_query(label, targets, source, self.loop_body()?));
        }
        let [variable] = targets.as_slice() else {
            return Err(self.error("integer FOR loop must have only one target variable"));
        };
        let variable = variable.join(".");
        let from = self.number_expression(&from);
        let to = self.expression(&["by", "loop"])?;
        let step = if self.accept("by") { Some(self.expression(&["loop"])?) } else { None };
        self.expect("loop")?;
        let body = self.loop_body_with(&variable)?;
        Ok(Kind::ForInteger { label, variable, reverse, from, to, step, body })
    }

    fn return_statement(&mut self) -> Parse<Kind> {
        if self.accept("next") {
            self.require_set("RETURN NEXT")?;
            let value = if self.peek(0) == ";" { None } else { Some(self.expression(&[";"])?) };
            return Ok(Kind::ReturnNext(value));
        }
        if self.accept("query") {
            self.require_set("RETURN QUERY")?;
            let source = match self.accept("execute") {
                true => Source::Dynamic(self.dynamic(&[";"])?),
                false => Source::Sql(self.query()?),
            };
            return Ok(Kind::ReturnQuery(source));
        }
        if self.peek(0) == ";" {
            if self.returns == Some(Returns::Value) {
                return Err(self.error("missing expression at or near \";\""));
            }
            return Ok(Kind::Return(None));
        }
        self.require_return_value_allowed()?;
        Ok(Kind::Return(Some(self.expression(&[";"])?)))
    }

    pub(crate) fn dynamic(&mut self, ends: &[&str]) -> Parse<Dynamic> {
        let mut stops = vec!["using"];
        stops.extend(ends);
        let text = self.expression(&stops)?;
        Ok(Dynamic { text, using: self.using(ends)? })
    }

    fn using(&mut self, ends: &[&str]) -> Parse<Vec<Sql>> {
        let mut using = Vec::new();
        if self.accept("using") {
            let mut stops = vec![","];
            stops.extend(ends);
            loop {
                using.push(self.expression(&stops)?);
                if !self.accept(",") {
                    break;
                }
            }
        }
        Ok(using)
    }

    fn into(&mut self) -> Parse<Destination> {
        let strict = self.accept("strict");
        let mut targets = Vec::new();
        loop {
            let start = self.at;
            let target = self.target()?;
            self.require_variable(&target, start)?;
            targets.push(target);
            if !self.accept(",") {
                return Ok(Destination { strict, targets });
            }
        }
    }

    fn execute_statement(&mut self) -> Parse<Kind> {
        let text = self.expression(&["into", "using", ";"])?;
        let mut into = None;
        let mut using = Vec::new();
        loop {
            match self.peek(0) {
                "into" if into.is_none() => {
                    self.at += 1;
                    into = Some(self.into()?);
                }
                "using" if using.is_empty() => using = self.using(&["into", ";"])?,
                _ => break,
            }
        }
        Ok(Kind::Execute { source: Dynamic { text, using }, into })
    }

    fn diagnostics_statement(&mut self) -> Parse<Kind> {
        let stacked = self.accept("stacked");
        if !stacked {
            self.accept("current");
        }
        self.expect("diagnostics")?;
        let mut items = Vec::new();
        loop {
            let target = self.target()?;
            if !self.accept(":=") {
                self.expect("=")?;
            }
            let item = self.name()?;
            self.check_item(stacked, &item)?;
            items.push((target, item));
            if !self.accept(",") {
                return Ok(Kind::Diagnostics { stacked, items });
            }
        }
    }

    fn at_assignment(&self) -> bool {
        let mut end = if self.peek(0) == "$" { 2 } else { 1 };
        let is_name =
            |ahead: usize| self.tokens.get(self.at + ahead).is_some_and(|token| token.name);
        while self.peek(end) == "." && is_name(end + 1) {
            end += 2;
        }
        matches!(self.peek(end), ":=" | "=" | "[")
    }

    fn assignment(&mut self, start: usize) -> Parse<Kind> {
        self.at = start;
        let target = self.target()?;
        self.require_variable(&target, start)?;
        let parts = self.parts()?;
        if !self.accept(":=") {
            self.expect("=")?;
        }
        Ok(Kind::Assign { target, parts, value: self.expression(&[";"])? })
    }

    /// Parses a SQL statement and removes PL/pgSQL's INTO clause from its text.
    fn sql_statement(&mut self, start: usize) -> Parse<Kind> {
        self.at = start;
        if matches!(self.peek(0), ";" | "into") {
            return Err(self.unexpected());
        }
        let (mut text, mut rest, mut into) = (String::new(), start, None);
        // Semicolons within BEGIN ATOMIC … END belong to a function that the statement creates.
        let mut depth = 0_usize;
        while depth > 0 || self.peek(0) != ";" {
            let Some(token) = self.tokens.get(self.at) else { return Err(self.unexpected()) };
            let word = if token.word { token.text.as_str() } else { "" };
            match (self.tokens[self.at - 1].text.as_str(), word) {
                ("insert" | "merge" | "." | "as", _) => {}
                ("begin", "atomic") => depth += 1,
                (_, "case") if depth > 0 => depth += 1,
                (_, "end") if depth > 0 => depth -= 1,
                (_, "into") if into.is_some() => {
                    return Err(self.error("INTO specified more than once"));
                }
                (_, "into") => {
                    text = self.text(start, self.at) + " ";
                    self.at += 1;
                    into = Some(self.into()?);
                    rest = self.at;
                    continue;
                }
                _ => {}
            }
            self.at += 1;
        }
        if rest < self.at {
            text += &self.text(rest, self.at);
        }
        Ok(Kind::Sql { text: self.number_statement(text), into })
    }
}

fn for_query(
    label: Option<String>,
    targets: Vec<Vec<String>>,
    source: Source,
    body: Vec<Statement>,
) -> Kind {
    Kind::ForQuery { label, targets, source, may_stop: crate::tree::has_exit(&body), body }
}
