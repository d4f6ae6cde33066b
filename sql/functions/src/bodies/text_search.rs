//! Full text search: conversion to `tsvector` and `tsquery`, matching, ranking and headlines. Each
//! Rust function is named after the PostgreSQL C function that it implements (`pg_proc.prosrc`).

mod configuration;
mod dictionaries;
mod headline;
mod ranking;
mod rewriting;
mod scanner;
mod tokens;
mod unaccent;
mod vectors;

use std::rc::Rc;
use std::sync::Arc;

use limits::Checked;
use types::json::Json;
use types::text_search::{Operand, Query, Vector, VectorText, matches, parse_query};
use types::unicode::is_alphanumeric;
use types::{Array, Datum, Row, Severity, SqlError, SqlResult, oid, sqlstate};

use crate::bodies::arguments::{int4, integer, invalid_parameter, jsonb, text};
use crate::bodies::parse_cache::ParseCache;
use crate::context::EvalContext;
use configuration::Configuration;
pub use configuration::{Mappings, SIMPLE_CONFIGURATION, builtin_mappings};
pub use dictionaries::*;
pub(crate) use rewriting::*;
pub use tokens::KINDS as TOKEN_TYPES;
pub(crate) use vectors::*;

thread_local! {
    static QUERIES: ParseCache<Query> = const { ParseCache::new() };
}

fn vector_text(arguments: &[Datum], position: usize) -> SqlResult<VectorText<'_>> {
    text(arguments, position).map(VectorText::new)
}

fn vector(arguments: &[Datum], position: usize) -> SqlResult<Vector> {
    vector_text(arguments, position).map(VectorText::to_vector)
}

/// Like [`query`], for an argument that is usually the same for every row.
fn cached_query(arguments: &[Datum], position: usize) -> SqlResult<Rc<Query>> {
    let text = text(arguments, position)?;
    QUERIES.with(|queries| queries.get(text, Query::parse))
}

fn query(arguments: &[Datum], position: usize) -> SqlResult<Query> {
    Query::parse(text(arguments, position)?)
}

fn written(value: impl std::fmt::Display) -> SqlResult<Datum> {
    Ok(Datum::text(value.to_string()))
}

/// Splits the arguments of a text search function into the configuration and the other arguments.
/// If `given` is false, the call has no configuration argument, and the session's default is used.
fn configured<'a>(
    context: &dyn EvalContext,
    arguments: &'a [Datum],
    given: bool,
) -> SqlResult<(Configuration, &'a [Datum])> {
    match arguments.split_first() {
        Some((first, rest)) if given => Ok((Configuration::of(context, first)?, rest)),
        _ => Ok((Configuration::of_session(context)?, arguments)),
    }
}

macro_rules! configured_functions {
    ($($name:ident, $by_id:ident($context:ident, $configuration:ident, $arguments:ident) => $result:expr;)*) => {$(
        pub(crate) fn $name($context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let (ref $configuration, $arguments) = configured($context, arguments, false)?;
            $result
        }

        pub(crate) fn $by_id($context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let (ref $configuration, $arguments) = configured($context, arguments, true)?;
            $result
        }
    )*};
}

configured_functions! {
    to_tsvector, to_tsvector_byid(context, configuration, arguments) =>
        written(configuration.vector(text(arguments, 0)?));
    to_tsquery, to_tsquery_byid(context, configuration, arguments) => {
        let read = parse_query(text(arguments, 0)?, &mut |operand| {
            Ok(lexized_query(configuration, &operand, Join::Phrase))
        })?;
        finished(context, read, text(arguments, 0)?)
    };
    plainto_tsquery, plainto_tsquery_byid(context, configuration, arguments) => {
        let value = text(arguments, 0)?;
        finished(context, plain_query(configuration, value, Join::And), value)
    };
    phraseto_tsquery, phraseto_tsquery_byid(context, configuration, arguments) => {
        let value = text(arguments, 0)?;
        finished(context, plain_query(configuration, value, Join::Phrase), value)
    };
    websearch_to_tsquery, websearch_to_tsquery_byid(context, configuration, arguments) => {
        let value = text(arguments, 0)?;
        finished(context, websearch(configuration, value), value)
    };
    jsonb_string_to_tsvector, jsonb_string_to_tsvector_byid(context, configuration, arguments) =>
        json_vector(configuration, &jsonb(arguments, 0)?.to_tree(), JsonParts::STRINGS);
    json_string_to_tsvector, json_string_to_tsvector_byid(context, configuration, arguments) =>
        json_vector(configuration, &Json::parse(text(arguments, 0)?)?, JsonParts::STRINGS);
    jsonb_to_tsvector, jsonb_to_tsvector_byid(context, configuration, arguments) =>
        json_vector(
            configuration,
            &jsonb(arguments, 0)?.to_tree(),
            JsonParts::read(&jsonb(arguments, 1)?.to_tree())?,
        );
    json_to_tsvector, json_to_tsvector_byid(context, configuration, arguments) =>
        json_vector(
            configuration,
            &Json::parse(text(arguments, 0)?)?,
            JsonParts::read(&jsonb(arguments, 1)?.to_tree())?,
        );
    ts_headline, ts_headline_byid(context, configuration, arguments) =>
        headline::headline(configuration, text(arguments, 0)?, &query(arguments, 1)?, "").map(Datum::text);
    ts_headline_opt, ts_headline_byid_opt(context, configuration, arguments) =>
        headline::headline(configuration, text(arguments, 0)?, &query(arguments, 1)?, text(arguments, 2)?)
            .map(Datum::text);
    ts_headline_json, ts_headline_json_byid(context, configuration, arguments) =>
        headline::of_json(configuration, arguments);
    ts_headline_jsonb, ts_headline_jsonb_byid(context, configuration, arguments) =>
        headline::of_jsonb(configuration, arguments);
}

/// The `tsquery` operator that joins the lexemes when one operand of a query produces several
/// lexemes.
#[derive(Clone, Copy)]
enum Join {
    And,
    Phrase,
}

fn plain(text: &str) -> Operand {
    Operand { word: text.to_owned(), weights: 0, prefix: false }
}

/// Converts plain text to a query. Empty text is handled separately from text that has only stop
/// words, because the two raise different notices.
fn plain_query(configuration: &Configuration, text: &str, join: Join) -> Query {
    if text.is_empty() { Query::Empty } else { lexized_query(configuration, &plain(text), join) }
}

/// Converts one operand of a text search query to lexemes, using the configuration's dictionaries,
/// and combines the lexemes with the operator `join`.
fn lexized_query(configuration: &Configuration, operand: &Operand, join: Join) -> Query {
    let mut whole: Option<Query> = None;
    for (count, word) in configuration.words(&operand.word).enumerate() {
        limits::check_depth(count, Query::MAX_OPERATORS);
        let part = match word {
            Some(word) => Query::Word(Operand { word, ..operand.clone() }),
            None => Query::Stop,
        };
        whole = Some(match (whole, join) {
            (None, _) => part,
            (Some(whole), Join::And) => Query::And(Box::new(whole), Box::new(part)),
            (Some(whole), Join::Phrase) => Query::Phrase(Box::new(whole), Box::new(part), 1),
        });
    }
    whole.unwrap_or(Query::Stop)
}

fn finished(context: &dyn EvalContext, query: Query, given: &str) -> SqlResult<Datum> {
    let notice = |message: String| {
        context.notice(
            SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message).severity(Severity::Notice),
        );
    };
    if query == Query::Empty {
        if given.trim().is_empty() {
            notice(format!("text-search query doesn't contain lexemes: \"{given}\""));
        }
        return Ok(Datum::text(""));
    }
    let query = query.without_stop_words();
    if query == Query::Empty {
        notice(
            "text-search query contains only stop words or doesn't contain lexemes, ignored"
                .to_owned(),
        );
    }
    written(query)
}

/// Parses web search syntax: words, `"phrases"`, `or` and `-`. There are no syntax errors.
fn websearch(configuration: &Configuration, value: &str) -> Query {
    let mut alternatives: Vec<Query> = Vec::new();
    let mut current: Option<Query> = None;
    let mut rest = value;
    let is_delimiter = |next: char| next.is_whitespace() || "!&|()<".contains(next);
    let mut negations = 0;
    for count in 0.. {
        limits::check_depth(count, Query::MAX_OPERATORS);
        rest = rest.trim_start_matches(is_delimiter);
        let Some(first) = rest.chars().next() else { break };
        if let Some((word, after)) = rest.split_at_checked(2)
            && word.eq_ignore_ascii_case("or")
            && current.is_some()
            && negations == 0
            && after
                .strip_prefix(|next: char| !is_alphanumeric(next) && !"-_".contains(next))
                .is_some_and(|operand| !operand.trim_start().is_empty())
        {
            alternatives.extend(current.take());
            rest = after;
            continue;
        }
        let after = &rest[first.len_utf8()..];
        let word;
        (word, rest) = match first {
            '-' => {
                (negations, rest) = (negations + 1, after);
                continue;
            }
            '"' => after.split_once('"').unwrap_or((after, "")),
            _ => rest.split_at(
                after
                    .find(|next| is_delimiter(next) || matches!(next, '"' | ':'))
                    .map_or(rest.len(), |end| end + first.len_utf8()),
            ),
        };
        let part = lexized_query(configuration, &plain(word), Join::Phrase);
        // Each leading dash negates the term. Take the number of dashes modulo 64 to bound the
        // nesting depth. This preserves the meaning, because it removes an even number of
        // negations.
        let part = (0..std::mem::take(&mut negations) % 64)
            .fold(part, |part, _| Query::Not(Box::new(part)));
        current = Some(match current {
            None => part,
            Some(left) => Query::And(Box::new(left), Box::new(part)),
        });
    }
    alternatives.extend(current);
    alternatives
        .into_iter()
        .reduce(|left, right| Query::Or(Box::new(left), Box::new(right)))
        .unwrap_or(Query::Empty)
}

/// Which parts of a JSON document are text to search.
#[derive(Clone, Copy, Default)]
struct JsonParts {
    strings: bool,
    numbers: bool,
    booleans: bool,
    keys: bool,
}

impl JsonParts {
    const STRINGS: JsonParts =
        JsonParts { strings: true, numbers: false, booleans: false, keys: false };

    fn read(filter: &Json) -> SqlResult<JsonParts> {
        let mut parts = JsonParts::default();
        let single = std::slice::from_ref(filter);
        let list = match filter {
            Json::Array(list) => list.as_slice(),
            Json::Object(_) => {
                return Err(invalid_parameter(
                    "wrong flag type, only arrays and scalars are allowed",
                ));
            }
            _ => single,
        };
        let hint =
            "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
        for flag in list {
            limits::check();
            let Json::String(flag) = flag else {
                return Err(invalid_parameter("flag array element is not a string").hint(hint));
            };
            match flag.to_ascii_lowercase().as_str() {
                "all" => {
                    parts = JsonParts { strings: true, numbers: true, booleans: true, keys: true };
                }
                "key" => parts.keys = true,
                "string" => parts.strings = true,
                "numeric" => parts.numbers = true,
                "boolean" => parts.booleans = true,
                _ => {
                    let message = format!("wrong flag in flag array: \"{flag}\"");
                    return Err(invalid_parameter(message).hint(hint));
                }
            }
        }
        Ok(parts)
    }
}

fn json_vector(
    configuration: &Configuration,
    document: &Json,
    parts: JsonParts,
) -> SqlResult<Datum> {
    let mut lexemes = Vec::new();
    let mut position = 0;
    collect(configuration, document, parts, &mut position, &mut lexemes);
    written(Vector::new(lexemes))
}

fn collect(
    configuration: &Configuration,
    value: &Json,
    parts: JsonParts,
    position: &mut u16,
    lexemes: &mut Vec<types::text_search::Lexeme>,
) {
    limits::check();
    // Leave a position gap between values, so that a phrase cannot match across two of them.
    let mut add = |text: &str, position: &mut u16| {
        let before = lexemes.len();
        configuration.append(text, position, lexemes);
        if lexemes.len() > before {
            *position = position.saturating_add(1);
        }
    };
    match value {
        Json::String(text) if parts.strings => add(text, position),
        Json::Number(number) if parts.numbers => add(&number.to_string(), position),
        Json::Bool(value) if parts.booleans => add(if *value { "true" } else { "false" }, position),
        Json::Array(list) => {
            list.iter().for_each(|item| collect(configuration, item, parts, position, lexemes));
        }
        Json::Object(pairs) => {
            for (key, value) in pairs {
                limits::check();
                if parts.keys {
                    let before = lexemes.len();
                    configuration.append(key, position, lexemes);
                    if lexemes.len() > before {
                        *position = position.saturating_add(1);
                    }
                }
                collect(configuration, value, parts, position, lexemes);
            }
        }
        _ => {}
    }
}

pub(crate) fn get_current_ts_config(context: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Oid(Configuration::of_session(context)?.oid()))
}

pub(crate) fn ts_match_vq(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(matches(vector_text(arguments, 0)?, &*cached_query(arguments, 1)?)))
}

pub(crate) fn ts_match_qv(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(matches(vector_text(arguments, 1)?, &*cached_query(arguments, 0)?)))
}

pub(crate) fn ts_match_tt(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let configuration = Configuration::of_session(context)?;
    let wanted = lexized_query(&configuration, &plain(text(arguments, 1)?), Join::And);
    let document = configuration.vector(text(arguments, 0)?).to_string();
    Ok(Datum::Bool(matches(VectorText::new(&document), &wanted.without_stop_words())))
}

pub(crate) fn ts_match_tq(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let document = Configuration::of_session(context)?.vector(text(arguments, 0)?).to_string();
    Ok(Datum::Bool(matches(VectorText::new(&document), &*cached_query(arguments, 1)?)))
}

macro_rules! rank_functions {
    ($($name:ident: $compute:ident weights $weighted:literal method $method:expr;)*) => {$(
        pub(crate) fn $name(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let weights = ranking::weights($weighted.then_some(arguments))?;
            let rest = &arguments[usize::from($weighted)..];
            let method: Option<usize> = $method;
            let method = match method {
                Some(position) => int4(rest, position)?,
                None => 0,
            };
            let (vector, query) = (vector_text(rest, 0)?, cached_query(rest, 1)?);
            Ok(Datum::Float4(ranking::$compute(&weights, vector, &query, method)))
        }
    )*};
}

rank_functions! {
    ts_rank_tt: rank weights false method None;
    ts_rank_ttf: rank weights false method Some(2);
    ts_rank_wtt: rank weights true method None;
    ts_rank_wttf: rank weights true method Some(2);
    ts_rankcd_tt: cover_density weights false method None;
    ts_rankcd_ttf: cover_density weights false method Some(2);
    ts_rankcd_wtt: cover_density weights true method None;
    ts_rankcd_wttf: cover_density weights true method Some(2);
}

macro_rules! query_functions {
    ($($name:ident($arguments:ident) => $result:expr;)*) => {$(
        pub(crate) fn $name(_: &dyn EvalContext, $arguments: &[Datum]) -> SqlResult<Datum> {
            $result
        }
    )*};
}

/// Combines two `tsquery` values with the operator that `make` builds. If one is empty, returns the
/// other.
fn join(
    left: Query,
    right: Query,
    make: impl Fn(Box<Query>, Box<Query>) -> Query,
) -> SqlResult<Datum> {
    written(match (left, right) {
        (Query::Empty, other) | (other, Query::Empty) => other,
        (left, right) => make(Box::new(left), Box::new(right)),
    })
}

fn phrase(arguments: &[Datum], distance: i32) -> SqlResult<Datum> {
    let distance = u16::try_from(distance).ok().filter(|distance| *distance <= 16_384);
    let distance = distance.ok_or_else(|| {
        invalid_parameter(
            "distance in phrase operator must be an integer value between zero and 16384 inclusive",
        )
    })?;
    join(query(arguments, 0)?, query(arguments, 1)?, |left, right| {
        Query::Phrase(left, right, distance)
    })
}

fn compare(arguments: &[Datum]) -> SqlResult<std::cmp::Ordering> {
    Ok(query(arguments, 0)?.sort_key().cmp(&query(arguments, 1)?.sort_key()))
}

query_functions! {
    tsquery_and(a) => join(query(a, 0)?, query(a, 1)?, Query::And);
    tsquery_or(a) => join(query(a, 0)?, query(a, 1)?, Query::Or);
    tsquery_not(a) => written(match query(a, 0)? {
        Query::Empty => Query::Empty,
        inner => Query::Not(Box::new(inner)),
    });
    tsquery_phrase(a) => phrase(a, 1);
    tsquery_phrase_distance(a) => phrase(a, int4(a, 2)?);
    tsquery_numnode(a) => Ok(Datum::Int4(query(a, 0)?.nodes() as i32));
    tsquerytree(a) => Ok(Datum::text(match indexable(query(a, 0)?) {
        _ if text(a, 0)?.is_empty() => String::new(),
        Some(query) => query.to_string(),
        None => "T".to_owned(),
    }));
    tsquery_lt(a) => Ok(Datum::Bool(compare(a)?.is_lt()));
    tsquery_le(a) => Ok(Datum::Bool(compare(a)?.is_le()));
    tsquery_eq(a) => Ok(Datum::Bool(compare(a)?.is_eq()));
    tsquery_ne(a) => Ok(Datum::Bool(compare(a)?.is_ne()));
    tsquery_ge(a) => Ok(Datum::Bool(compare(a)?.is_ge()));
    tsquery_gt(a) => Ok(Datum::Bool(compare(a)?.is_gt()));
    tsquery_key(a) => Ok(Datum::Bytea(query(a, 0)?.sort_key().into()));
    tsquery_cmp(a) => Ok(Datum::Int4(compare(a)? as i32));
    tsq_mcontains(a) => Ok(Datum::Bool(contains(&query(a, 0)?, &query(a, 1)?)));
    tsq_mcontained(a) => Ok(Datum::Bool(contains(&query(a, 1)?, &query(a, 0)?)));
}

fn contains(whole: &Query, part: &Query) -> bool {
    let words = |query: &Query| {
        let mut list = Vec::new();
        query.operands(&mut list);
        list.into_iter().map(|operand| operand.word.clone()).collect::<Vec<String>>()
    };
    let whole = words(whole);
    words(part).iter().checked().all(|word| whole.contains(word))
}

/// `querytree`: the indexable part of a query, without negations. `None` if nothing remains.
fn indexable(query: Query) -> Option<Query> {
    limits::check();
    match query {
        Query::Empty | Query::Stop | Query::Not(_) => None,
        Query::Word(operand) => Some(Query::Word(operand)),
        Query::Or(left, right) => {
            Some(Query::Or(Box::new(indexable(*left)?), Box::new(indexable(*right)?)))
        }
        Query::And(left, right) => match (indexable(*left), indexable(*right)) {
            (Some(left), Some(right)) => Some(Query::And(Box::new(left), Box::new(right))),
            (left, right) => left.or(right),
        },
        Query::Phrase(left, right, distance) => match (indexable(*left), indexable(*right)) {
            (Some(left), Some(right)) => {
                Some(Query::Phrase(Box::new(left), Box::new(right), distance))
            }
            (left, right) => left.or(right),
        },
    }
}

fn lexeme_array(result: Lexized) -> Option<Datum> {
    let words = match result {
        Lexized::Unknown => return None,
        Lexized::StopWord => Vec::new(),
        Lexized::Filtered(word) | Lexized::Lexeme(word) => vec![Datum::text(word)],
    };
    Some(Datum::Array(Arc::new(Array::from_elements(oid::TEXT, words))))
}

pub(crate) fn ts_lexize(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let dictionary = Dictionary::of(context, integer(&arguments[0])? as u32)?;
    Ok(lexeme_array(dictionary.lexize(text(arguments, 1)?)).unwrap_or_default())
}

/// `unaccent([dictionary,] text)`.
pub(crate) fn unaccent(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let last = arguments.len() - 1;
    let dictionary = if last == 0 {
        Dictionary::Unaccent
    } else {
        Dictionary::of(context, integer(&arguments[0])? as u32)?
    };
    Ok(match dictionary.lexize(text(arguments, last)?) {
        Lexized::Filtered(word) | Lexized::Lexeme(word) => Datum::text(word),
        Lexized::Unknown | Lexized::StopWord => arguments[last].clone(),
    })
}

pub(crate) fn ts_debug(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let (configuration, arguments) = configured(context, arguments, arguments.len() > 1)?;
    for (kind, token) in tokens::tokens(text(arguments, 0)?) {
        let (alias, description) = TOKEN_TYPES[kind as usize];
        let dictionaries_tried =
            configuration.dictionaries(kind).map(|found| Datum::Oid(found.0)).collect();
        let answer = configuration.dictionaries(kind).find_map(|(oid, dictionary)| {
            Some([Datum::Oid(oid), lexeme_array(dictionary.lexize(token))?])
        });
        let mut row = [alias, description, token].map(Datum::text).to_vec();
        row.push(Datum::Array(Arc::new(Array::from_elements(
            oid::REGDICTIONARY,
            dictionaries_tried,
        ))));
        row.extend(answer.unwrap_or_default());
        if !emit(row)? {
            break;
        }
    }
    Ok(())
}

type Emit<'a> = &'a mut dyn FnMut(Row) -> SqlResult<bool>;

fn check_parser(arguments: &[Datum]) -> SqlResult<()> {
    match &arguments[0] {
        Datum::Text(name) if &**name != "default" => Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("text search parser \"{name}\" does not exist"),
        )),
        _ => Ok(()),
    }
}

pub(crate) fn ts_token_type(
    _: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    check_parser(arguments)?;
    for (index, (alias, description)) in tokens::KINDS.iter().enumerate() {
        let row =
            vec![Datum::Int4(index as i32 + 1), Datum::text(*alias), Datum::text(*description)];
        if !emit(row)? {
            break;
        }
    }
    Ok(())
}

pub(crate) fn ts_parse(_: &dyn EvalContext, arguments: &[Datum], emit: Emit<'_>) -> SqlResult<()> {
    check_parser(arguments)?;
    for (kind, token) in tokens::tokens(text(arguments, 1)?) {
        if !emit(vec![Datum::Int4(kind.number()), Datum::text(token)])? {
            break;
        }
    }
    Ok(())
}
