//! Decides from sqlparser's syntax tree whether SQL is certainly read-only.
//!
//! In case of doubt, a statement runs on the writer. A statement that looks read-only may still
//! write, for example through a view. The reader runs it in a read-only transaction and so rejects
//! it. The statement then runs on the writer.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use sqlparser::ast::{
    BinaryOperator, Expr, ObjectName, Query, Select, SetExpr, Statement, TableFactor, Visit,
    Visitor,
};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, Tokenizer};

/// Limits on the SQL that is analyzed. They bound the parsing time, and the stack space needed to
/// build, visit and drop the syntax tree.
const MAXIMUM_BYTES: usize = 16 << 10;
const MAXIMUM_TOKENS: usize = 2_000;
const MAXIMUM_PARENTHESES: usize = 10;
const MAXIMUM_PARSER_DEPTH: usize = 24;
const MAXIMUM_EXPRESSION_DEPTH: usize = 100;

/// Built-in functions that have no side effects and do not depend on the node that runs them. The
/// list includes `ARRAY(…)`, `ROW(…)` and `CURRENT_DATE`, because sqlparser represents them as
/// function calls.
static PURE_FUNCTIONS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let groups = [
        // Conditional functions and value constructors.
        "array coalesce greatest grouping least nullif num_nonnulls num_nulls row",
        // Aggregate and window functions.
        "array_agg avg bit_and bit_or bool_and bool_or corr count covar_pop covar_samp cume_dist \
         dense_rank every first_value lag last_value lead max min mode nth_value ntile percent_rank \
         percentile_cont percentile_disc rank row_number stddev stddev_pop stddev_samp string_agg \
         sum var_pop var_samp variance",
        // Mathematical functions.
        "abs acos asin atan atan2 cbrt ceil ceiling cos degrees div exp floor gcd lcm ln log log10 \
         mod pi pow power radians round sign sin sqrt tan trunc width_bucket",
        // String functions.
        "ascii bit_length btrim char_length character_length chr concat concat_ws decode encode \
         format initcap left length lower lpad ltrim md5 octet_length quote_ident quote_literal \
         regexp_count regexp_like regexp_match regexp_matches regexp_replace regexp_split_to_array \
         regexp_split_to_table regexp_substr repeat replace reverse right rpad rtrim sha256 \
         split_part starts_with strpos to_char to_hex to_number translate upper",
        // Date and time functions.
        "age current_date current_time current_timestamp date date_bin date_part date_trunc \
         localtime localtimestamp make_date make_interval make_time make_timestamp now timezone \
         to_date to_timestamp",
        // Array and range functions.
        "array_append array_cat array_length array_lower array_position array_prepend array_remove \
         array_to_string array_upper cardinality daterange generate_series generate_subscripts \
         int4range int8range isempty numrange string_to_array tsrange tstzrange unnest",
        // JSON functions.
        "json_agg json_array_elements json_array_elements_text json_array_length json_build_array \
         json_build_object json_each json_each_text json_extract_path json_extract_path_text \
         json_object_agg json_typeof jsonb_agg jsonb_array_elements jsonb_array_elements_text \
         jsonb_array_length jsonb_build_array jsonb_build_object jsonb_each jsonb_each_text \
         jsonb_extract_path jsonb_extract_path_text jsonb_object_agg jsonb_object_keys \
         jsonb_path_exists jsonb_path_query jsonb_set jsonb_strip_nulls jsonb_typeof row_to_json \
         to_json to_jsonb",
        // Text search functions.
        "phraseto_tsquery plainto_tsquery to_tsquery to_tsvector ts_headline ts_rank ts_rank_cd \
         websearch_to_tsquery",
        // Functions that return the session's role.
        "current_user session_user user",
    ];
    groups.into_iter().flat_map(str::split_ascii_whitespace).collect()
});

pub(crate) fn is_read_only(sql: &str) -> bool {
    parse(sql).is_some_and(|statements| {
        !statements.is_empty() && statements.visit(&mut ReadOnlyCheck::default()).is_continue()
    })
}

/// Parses `sql`. Returns `None` if sqlparser rejects the text or the text exceeds a size limit.
fn parse(sql: &str) -> Option<Vec<Statement>> {
    if sql.len() > MAXIMUM_BYTES {
        return None;
    }
    let dialect = PostgreSqlDialect {};
    let mut tokens = Tokenizer::new(&dialect, sql).tokenize().ok()?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let mut depths = tokens.iter().scan(0usize, |depth, token| {
        *depth += usize::from(*token == Token::LParen);
        *depth = depth.saturating_sub(usize::from(*token == Token::RParen));
        Some(*depth)
    });
    if tokens.len() > MAXIMUM_TOKENS || depths.any(|depth| depth > MAXIMUM_PARENTHESES) {
        return None;
    }
    let parser = Parser::new(&dialect).with_recursion_limit(MAXIMUM_PARSER_DEPTH);
    let mut parser = parser.with_tokens(tokens);
    let statements = parser.parse_statements().ok()?;
    // Reject the text unless sqlparser has consumed all of it. The parser stops at the word END and
    // ignores the rest, as in `SELECT 1 end; DELETE FROM t`.
    (parser.peek_token().token == Token::EOF).then_some(statements)
}

/// A syntax tree visitor that stops at the first construct that may write.
#[derive(Default)]
struct ReadOnlyCheck {
    expression_depth: usize,
}

fn require(is_safe: bool) -> ControlFlow<()> {
    if is_safe { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

impl Visitor for ReadOnlyCheck {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<()> {
        require(matches!(statement, Statement::Query(_)))
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let mut bodies = vec![&*query.body];
        while let Some(body) = bodies.pop() {
            match body {
                SetExpr::Select(_) | SetExpr::Query(_) | SetExpr::Values(_) => {}
                SetExpr::SetOperation { left, right, .. } => bodies.extend([&**left, &**right]),
                // Treat `TABLE name` like a write too: sqlparser skips the two tokens after it,
                // which may be `FOR UPDATE`.
                SetExpr::Table(_)
                | SetExpr::Insert(_)
                | SetExpr::Update(_)
                | SetExpr::Delete(_)
                | SetExpr::Merge(_) => return ControlFlow::Break(()),
            }
        }
        require(query.locks.is_empty())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        require(select.into.is_none())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        require(match factor {
            TableFactor::Table { name, args: None, .. } => is_user_relation(name),
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => {
                is_pure_function(name)
            }
            TableFactor::Derived { .. }
            | TableFactor::NestedJoin { .. }
            | TableFactor::UNNEST { .. } => true,
            // Treat any other kind of table reference as a possible write. The statement then runs
            // on the writer, which is always correct.
            _ => false,
        })
    }

    fn pre_visit_expr(&mut self, expression: &Expr) -> ControlFlow<()> {
        self.expression_depth += 1;
        require(self.expression_depth <= MAXIMUM_EXPRESSION_DEPTH)?;
        if let Expr::Function(call) = expression {
            return require(is_pure_function(&call.name));
        }
        // An operator that sqlparser does not know is probably a user-defined function.
        require(!matches!(
            expression,
            Expr::BinaryOp {
                op: BinaryOperator::Custom(_) | BinaryOperator::PGCustomBinaryOperator(_),
                ..
            }
        ))
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<()> {
        self.expression_depth -= 1;
        ControlFlow::Continue(())
    }
}

/// The parts of a name, with unquoted ones folded to lower case.
fn parts(name: &ObjectName) -> Option<Vec<String>> {
    let parts = name.0.iter().map(|part| {
        let identifier = part.as_ident()?;
        Some(match identifier.quote_style {
            Some(_) => identifier.value.clone(),
            None => identifier.value.to_ascii_lowercase(),
        })
    });
    parts.collect()
}

fn is_pure_function(name: &ObjectName) -> bool {
    match parts(name).as_deref() {
        Some([name]) => PURE_FUNCTIONS.contains(name.as_str()),
        Some([schema, name]) => schema == "pg_catalog" && PURE_FUNCTIONS.contains(name.as_str()),
        Some(_) | None => false,
    }
}

/// Whether `name` is a user's relation rather than a system view. Views such as `pg_locks` and
/// `sys.nodes` describe the node or cluster that runs the query, so a query on them must not be
/// routed to a read-only node.
fn is_user_relation(name: &ObjectName) -> bool {
    let is_system = |part: &String| part == "sys" || part.starts_with("pg_");
    parts(name).is_some_and(|parts| !parts.iter().any(is_system))
}

#[cfg(test)]
mod tests;
