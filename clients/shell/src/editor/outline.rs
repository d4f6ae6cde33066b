//! Analyzes possibly incomplete SQL for completion and highlighting: finds the tables that each
//! query or subquery refers to, and the kind of word that is expected at each token.
//!
//! A single scan of the tokens tracks parentheses and clause keywords. The names, aliases and
//! subqueries that it finds are parsed with sqlparser.

use std::ops::Range;

use sqlparser::ast::{Expr, Ident, SelectItem, SetExpr, TableAlias};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::tokens::{Lexeme, fold};

/// Limits on the input given to sqlparser, which bound its stack use and its backtracking.
const PARSER_DEPTH: usize = 12;
const MAXIMUM_REFERENCE_TOKENS: usize = 64;
const MAXIMUM_SUBQUERY_TOKENS: usize = 500;

/// The kind of word that can stand at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Statement,
    Table,
    Expression,
    Keyword,
}

pub(super) enum Source {
    /// A table, a view or a CTE.
    Relation {
        schema: Option<String>,
        name: String,
    },
    /// A subquery, with the indexes of the tokens inside its parentheses.
    Subquery(Range<usize>),
    Function,
}

/// An item of a FROM clause, the target of a statement, or the definition of a CTE.
pub(super) struct Reference {
    pub(super) source: Source,
    /// The alias, or else the relation's own name.
    pub(super) visible_name: Option<String>,
    /// The names in `AS alias (a, b)`.
    pub(super) column_aliases: Vec<String>,
    /// The indexes of the tokens that name the relation and its alias.
    pub(super) name_tokens: Vec<usize>,
    block: usize,
}

pub(super) struct Outline {
    /// For each token: the kind of word that is expected at its position, and the index of its
    /// query block.
    positions: Vec<(Expected, usize)>,
    /// The enclosing block of each query block.
    parents: Vec<Option<usize>>,
    pub(super) references: Vec<Reference>,
    pub(super) ctes: Vec<Reference>,
}

impl Outline {
    pub(super) fn of(lexemes: &[Lexeme]) -> Outline {
        let outline = Outline {
            positions: Vec::new(),
            parents: vec![None],
            references: Vec::new(),
            ctes: Vec::new(),
        };
        let closers = closing_parentheses(lexemes);
        let mut scan =
            Scan { lexemes, closers, outline, level: Level::default(), outer: Vec::new() };
        let mut expected = Expected::Statement;
        for index in 0..lexemes.len() {
            scan.outline.positions.push((expected, scan.level.block));
            expected = scan.step(index, expected);
        }
        scan.outline
    }

    pub(super) fn expected(&self, token: usize) -> Expected {
        self.positions[token].0
    }

    /// The table references that are visible at `token`: first those of its own query or subquery,
    /// then those of the enclosing queries.
    pub(super) fn in_scope(&self, token: usize) -> impl Iterator<Item = &Reference> {
        let blocks = std::iter::successors(Some(self.positions[token].1), |at| self.parents[*at]);
        blocks.flat_map(|block| self.references.iter().filter(move |one| one.block == block))
    }
}

/// Maps the index of each opening parenthesis to the index of its closing parenthesis. An unclosed
/// parenthesis maps to `lexemes.len()`.
fn closing_parentheses(lexemes: &[Lexeme]) -> Vec<usize> {
    let (mut closers, mut open) = (vec![lexemes.len(); lexemes.len()], Vec::new());
    for (index, lexeme) in lexemes.iter().enumerate() {
        if lexeme.token == Token::LParen {
            open.push(index);
        } else if lexeme.token == Token::RParen
            && let Some(opener) = open.pop()
        {
            closers[opener] = index;
        }
    }
    closers
}

/// The state of the token scan at one nesting level of a statement: inside one pair of parentheses,
/// or outside all of them.
#[derive(Clone, Copy, Default)]
struct Level {
    block: usize,
    /// The keyword that began the statement or subquery; empty inside a function call or a list.
    verb: &'static str,
    /// Whether the scan is inside a FROM clause, where a comma starts another table reference.
    is_in_from: bool,
    /// Whether the scan is inside a WITH list, where a comma starts another CTE.
    is_in_with: bool,
}

struct Scan<'a> {
    lexemes: &'a [Lexeme],
    closers: Vec<usize>,
    outline: Outline,
    level: Level,
    outer: Vec<Level>,
}

impl Scan<'_> {
    /// Processes one token and returns what is expected after it.
    fn step(&mut self, index: usize, expected: Expected) -> Expected {
        let lexeme = &self.lexemes[index];
        let previous = index.checked_sub(1).map(|before| &self.lexemes[before]);
        let starts_cte = self.level.is_in_with
            && previous.is_some_and(|previous| {
                previous.token == Token::Comma || matches!(previous.word(), "with" | "recursive")
            });
        match &lexeme.token {
            Token::Word(_) if expected == Expected::Table => match lexeme.word() {
                "only" | "lateral" | "if" | "not" | "exists" | "table" => Expected::Table,
                word if word != "values" && lexeme.name().is_some() => {
                    self.add_named(index);
                    Expected::Keyword
                }
                _ => self.keyword(index, expected),
            },
            Token::Word(_) if starts_cte && lexeme.word() != "recursive" => {
                self.add_cte(index);
                Expected::Keyword
            }
            Token::Word(_) => self.keyword(index, expected),
            Token::LParen => self.open_parenthesis(index, expected),
            Token::RParen => {
                self.level = self.outer.pop().unwrap_or(self.level);
                Expected::Keyword
            }
            Token::SemiColon => {
                self.outer.clear();
                self.begin_block("");
                Expected::Statement
            }
            Token::Comma if self.level.is_in_from => Expected::Table,
            // Where an expression may start, `*` is a wildcard and not an operator.
            Token::Mul if expected == Expected::Expression => Expected::Keyword,
            Token::Mul if previous.is_some_and(|one| one.token == Token::Period) => {
                Expected::Keyword
            }
            Token::Number(..) | Token::Placeholder(_) | Token::RBracket => Expected::Keyword,
            Token::Period | Token::DoubleColon => Expected::Keyword,
            _ if lexeme.is_string() => Expected::Keyword,
            // Any other token is an operator, a comma or an opening bracket, so an expression
            // follows.
            _ => Expected::Expression,
        }
    }

    fn keyword(&mut self, index: usize, expected: Expected) -> Expected {
        let word = self.lexemes[index].word();
        let previous = index.checked_sub(1).map(|before| &self.lexemes[before]);
        let previous_word = previous.map_or("", Lexeme::word);
        // Check whether a statement can start here, because the words UPDATE and DELETE also occur
        // in `FOR UPDATE`, `DO UPDATE` and `ON DELETE`.
        let starts_statement = expected == Expected::Statement
            || previous.is_some_and(|one| matches!(one.token, Token::LParen | Token::RParen))
            || matches!(previous_word, "analyze" | "verbose" | "as");
        if word == "select"
            || expected == Expected::Statement
            || starts_statement && matches!(word, "insert" | "update" | "delete" | "merge")
        {
            self.begin_block(word);
        }
        let verb = self.level.verb;
        let starts_from = match word {
            // The FROM in `extract(year FROM x)` or `IS DISTINCT FROM` does not start a FROM
            // clause.
            "from" => matches!(verb, "select" | "update" | "delete") && previous_word != "distinct",
            "join" => true,
            "using" => matches!(verb, "delete" | "merge"),
            _ => false,
        };
        if starts_from {
            self.level.is_in_from = true;
            return Expected::Table;
        }
        match word {
            "with" if starts_statement => {
                self.level.is_in_with = true;
                Expected::Keyword
            }
            "explain" => Expected::Statement,
            "analyze" | "verbose" if previous_word == "explain" || previous_word == "analyze" => {
                Expected::Statement
            }
            "update" | "truncate" | "copy" | "analyze" | "vacuum" if starts_statement => {
                Expected::Table
            }
            "into" | "table" | "references" => Expected::Table,
            "view" if verb != "create" => Expected::Table,
            "on" if matches!(verb, "create" | "grant" | "revoke")
                && self
                    .lexemes
                    .get(index + 1)
                    .is_none_or(|next| !matches!(next.word(), "update" | "delete" | "commit")) =>
            {
                Expected::Table
            }
            "where" | "having" | "by" | "set" | "returning" | "limit" | "offset" | "window"
            | "for" => {
                self.level.is_in_from = false;
                if matches!(word, "window" | "for") {
                    Expected::Keyword
                } else {
                    Expected::Expression
                }
            }
            "select" | "distinct" | "from" | "on" | "and" | "or" | "not" | "case" | "when"
            | "then" | "else" | "between" | "like" | "ilike" | "column" => Expected::Expression,
            _ => Expected::Keyword,
        }
    }

    fn begin_block(&mut self, verb: &'static str) {
        self.level = Level { block: self.outline.parents.len(), verb, ..Level::default() };
        self.outline.parents.push(self.outer.last().map(|level| level.block));
    }

    fn open_parenthesis(&mut self, index: usize, expected: Expected) -> Expected {
        let first = self.lexemes.get(index + 1).map_or("", Lexeme::word);
        let is_subquery = matches!(first, "select" | "with" | "values");
        if expected == Expected::Table && is_subquery {
            let closer = self.closers[index];
            self.add_reference(Source::Subquery(index + 1..closer), Vec::new(), closer + 1);
        }
        let is_join = expected == Expected::Table && !is_subquery;
        self.outer.push(self.level);
        self.level = Level { block: self.level.block, is_in_from: is_join, ..Level::default() };
        if is_join { Expected::Table } else { Expected::Expression }
    }

    fn add_named(&mut self, index: usize) {
        let mut parser = parser(&self.lexemes[index..], MAXIMUM_REFERENCE_TOKENS);
        let Ok(name) = parser.parse_object_name(true) else { return };
        let end = (index + parser.index()).min(self.lexemes.len());
        let has_arguments = self.lexemes.get(end).is_some_and(|next| next.token == Token::LParen);
        // In FROM, `name(…)` is a function call. Elsewhere, as in `INSERT INTO t (a)`, the
        // parentheses hold a column list.
        if has_arguments && self.level.is_in_from {
            return self.add_reference(Source::Function, Vec::new(), self.closers[end] + 1);
        }
        let mut parts = name.0.iter().rev().filter_map(|part| part.as_ident()).map(name_of);
        let Some(name) = parts.next() else { return };
        let source = Source::Relation { schema: parts.next(), name };
        self.add_reference(source, (index..end).step_by(2).collect(), end);
    }

    fn add_reference(&mut self, source: Source, mut name_tokens: Vec<usize>, alias_at: usize) {
        let (mut visible_name, mut column_aliases) = (None, Vec::new());
        if let Some(alias) = self.alias(alias_at) {
            name_tokens.push(alias_at + usize::from(alias.explicit));
            visible_name = Some(name_of(&alias.name));
            column_aliases = alias.columns.iter().map(|column| name_of(&column.name)).collect();
        } else if let Source::Relation { name, .. } = &source {
            visible_name = Some(name.clone());
        }
        let block = self.level.block;
        let reference = Reference { source, visible_name, column_aliases, name_tokens, block };
        self.outline.references.push(reference);
    }

    fn alias(&self, index: usize) -> Option<TableAlias> {
        let rest = self.lexemes.get(index..)?;
        let alias = parser(rest, MAXIMUM_REFERENCE_TOKENS).maybe_parse_table_alias().ok()??;
        let name = rest.get(usize::from(alias.explicit))?;
        let allows_bare_alias =
            self.level.is_in_from || matches!(self.level.verb, "update" | "merge");
        // Reject two false aliases that sqlparser accepts: a word that PostgreSQL reserves, and the
        // `OF` of `AS OF SYSTEM TIME`.
        let is_alias = name.name().is_some() && name.word() != "of";
        (is_alias && (alias.explicit || allows_bare_alias)).then_some(alias)
    }

    /// Records the CTE that starts at token `index`, which has the form `name [(columns)] AS [NOT]
    /// [MATERIALIZED] (query)`.
    fn add_cte(&mut self, index: usize) {
        let (mut at, mut column_aliases) = (index + 1, Vec::new());
        let opens = |at: usize| self.lexemes.get(at).is_some_and(|one| one.token == Token::LParen);
        if opens(at) {
            let columns = self.lexemes[at..self.closers[at]].iter().take(MAXIMUM_SUBQUERY_TOKENS);
            column_aliases = columns.filter_map(Lexeme::name).collect();
            at = self.closers[at] + 1;
        }
        let Some(opener) = (at + 1..at + 4).find(|at| opens(*at)) else { return };
        self.outline.ctes.push(Reference {
            source: Source::Subquery(opener + 1..self.closers[opener]),
            visible_name: self.lexemes[index].name(),
            column_aliases,
            name_tokens: vec![index],
            block: self.level.block,
        });
    }
}

fn parser(lexemes: &[Lexeme], maximum_tokens: usize) -> Parser<'static> {
    let tokens = lexemes.iter().take(maximum_tokens).map(|lexeme| lexeme.token.clone()).collect();
    Parser::new(&PostgreSqlDialect {}).with_recursion_limit(PARSER_DEPTH).with_tokens(tokens)
}

fn name_of(identifier: &Ident) -> String {
    fold(&identifier.value, identifier.quote_style)
}

/// The names in a subquery's select list. Wildcards are not expanded.
pub(super) fn output_columns(subquery: &[Lexeme]) -> Vec<String> {
    let Ok(query) = parser(subquery, MAXIMUM_SUBQUERY_TOKENS).parse_query() else {
        return Vec::new();
    };
    let mut body = &*query.body;
    let select = loop {
        body = match body {
            SetExpr::Select(select) => break select,
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(inner) => &inner.body,
            _ => return Vec::new(),
        };
    };
    let names = select.projection.iter().filter_map(|item| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last(),
        SelectItem::UnnamedExpr(Expr::Function(call)) => call.name.0.last()?.as_ident(),
        _ => None,
    });
    names.map(name_of).collect()
}
