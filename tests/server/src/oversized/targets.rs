//! What the generator calls, and the probes of each target. Functions, operators, types and
//! settings are read from the catalog, so new ones are covered without a change here.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::clauses;
use super::files::Files;
use super::patterns::{Values, expand};
use super::subject::{Login, Request, Subject};
use crate::wire::frontend;

/// How many probes of a target have several oversized arguments.
const COMBINATIONS: usize = 8;
/// The element types with which a polymorphic function is called.
const ELEMENTS: [&str; 3] = ["text", "integer", "a"];
/// Statements that read the settings.
const AFTER_SETTING: &str = "select to_regclass('a'), current_schemas(true), now()::text, \
    to_tsvector('a'), 1::money::text, to_char(1, '9D9'); do 'begin perform from pg_am; end'";
/// The options of a connection string that name a file.
const FILE_OPTIONS: [&str; 6] =
    ["sslrootcert", "sslcert", "sslkey", "sslcrl", "sslcrldir", "passfile"];
/// Parameters in binary format: lengths and counts that are 1, very large and negative.
const BINARY: &[&str] = &[
    "«\0\0\0\x01»",
    "«\0»",
    "«\x01»",
    "\x07\x7f\x7f\x7f«\0»",
    "\0\x10\0\0«\0\0\0\x01a»",
    "\x01«[»",
];

const FUNCTIONS: &str = "select format('%I.%I', nspname, proname), prokind, provariadic <> 0,
        coalesce((select aggkind::text from pg_aggregate where aggfnoid = p.oid), 'n'),
        (select string_agg(format_type(t, -1), ',' order by n)
         from unnest(proargtypes::oid[]) with ordinality u (t, n))
    from pg_proc p join pg_namespace s on s.oid = pronamespace
    where pronargs > 0 order by 1, 5";
const OPERATORS: &str = "select oprname, case when oprleft <> 0 then format_type(oprleft, -1) end,
    format_type(oprright, -1) from pg_operator order by 1, 2, 3";
const TYPES: &str = "select format_type(t.oid, -1) from pg_type t
    left join pg_type e on e.oid = t.typelem
    where coalesce(e.typtype, t.typtype) not in ('c', 'p') or t.typname = 'a' order by 1";
const SETTINGS: &str = "select name, setting from pg_settings
    where context in ('user', 'superuser') union select 'a.a', 'a' union select 'role', 'a' order by 1";

/// How the arguments get into the statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Parameters,
    BinaryParameters,
    /// The argument replaces `$1`, as a string constant.
    Constant,
    /// Like `Constant`, but the argument first replaces `$1` in this text.
    ConstantPart(&'static str),
    /// The argument replaces `$1` as it is.
    Verbatim,
    /// The argument is the data of a COPY.
    CopyData,
}

pub(super) struct Target {
    pub name: String,
    login: Login,
    form: Form,
    sql: String,
    /// A query that follows in the same transaction.
    after: Option<&'static str>,
    arguments: Vec<Values>,
}

/// A choice of patterns for some of a target's arguments. The others have their usual values.
pub(super) struct Probe {
    pub number: usize,
    patterns: Vec<(usize, String)>,
}

impl Probe {
    pub fn usual() -> Probe {
        Probe { number: 0, patterns: Vec::new() }
    }

    pub fn grows(&self) -> bool {
        self.patterns.iter().any(|(_, pattern)| pattern.contains('«'))
    }

    fn pattern(&self, place: usize) -> Option<&str> {
        self.patterns.iter().find(|one| one.0 == place).map(|one| one.1.as_str())
    }
}

impl Target {
    fn new(name: String, form: Form, sql: String, arguments: Vec<Values>) -> Target {
        Target { name, login: Login::Ordinary, form, sql, after: None, arguments }
    }

    /// Whether the error says that a function or operator does not take these types.
    pub fn is_uncallable(&self, sqlstate: &str) -> bool {
        self.form == Form::Parameters && matches!(sqlstate, "42804" | "42846" | "42P18" | "42809")
    }

    pub fn text_arguments(&self) -> Vec<usize> {
        (0..self.arguments.len()).filter(|place| self.arguments[*place].is_text).collect()
    }

    /// Returns the previous value.
    pub fn replace_usual(&mut self, place: usize, value: &str) -> String {
        std::mem::replace(&mut self.arguments[place].usual, value.to_owned())
    }

    /// A group of probes for each argument, and one in which all arguments are oversized.
    pub fn probes(&self, random: &mut StdRng) -> Vec<Vec<Probe>> {
        let lists: Vec<Vec<String>> =
            self.arguments.iter().map(|one| one.patterns(random)).collect();
        let mut number = 0;
        let mut probe = |patterns| {
            number += 1;
            Probe { number, patterns }
        };
        let mut groups: Vec<Vec<Probe>> = Vec::new();
        for (place, list) in lists.iter().enumerate() {
            groups.push(list.iter().map(|one| probe(vec![(place, one.clone())])).collect());
        }
        if lists.iter().filter(|list| !list.is_empty()).count() > 1 {
            // Similar arguments make searches slow, so the first combinations have equal patterns.
            let combination = |round: usize| {
                let pick = |(place, list): (usize, &Vec<String>)| {
                    let same = list.get(round).filter(|_| round < COMBINATIONS / 2);
                    Some((place, same.or_else(|| list.choose(random))?.clone()))
                };
                lists.iter().enumerate().filter_map(pick).collect()
            };
            groups.push((0..COMBINATIONS).map(combination).map(probe).collect());
        }
        groups
    }

    /// The largest size of the probe's arguments at which together they fit in a statement.
    pub fn largest_bytes(&self, probe: &Probe) -> usize {
        let growing = probe.patterns.iter().filter(|(_, pattern)| pattern.contains('«'));
        let sizes: Vec<usize> = growing.map(|one| self.arguments[one.0].largest_bytes).collect();
        sizes.iter().max().map_or(0, |largest| largest / sizes.len())
    }

    pub fn describe(&self, probe: &Probe) -> String {
        let shown =
            self.arguments.iter().enumerate().map(|(place, values)| {
                format!("{:?}", probe.pattern(place).unwrap_or(&values.usual))
            });
        format!("({})", shown.collect::<Vec<_>>().join(", "))
    }

    pub fn request(&self, probe: &Probe, bytes: usize) -> Request {
        let text = |(place, values): (usize, &Values)| match probe.pattern(place) {
            Some(pattern) => expand(pattern, bytes.min(values.largest_bytes)),
            None => values.usual.clone(),
        };
        let texts: Vec<String> = self.arguments.iter().enumerate().map(text).collect();
        let with_constant = |text: &str| {
            frontend::query(&self.sql.replace("$1", &format!("'{}'", text.replace('\'', "''"))))
        };
        let mut messages = match self.form {
            Form::Parameters | Form::BinaryParameters => {
                let values: Vec<_> = texts.iter().map(|text| Some(text.as_bytes())).collect();
                let format = u16::from(self.form == Form::BinaryParameters);
                let bind = frontend::bind_as("", "", &[format], &values, &[]);
                let parse = frontend::parse("", &self.sql, &[]);
                [parse, bind, frontend::execute("", 0), frontend::sync()].concat()
            }
            Form::Constant => with_constant(&texts[0]),
            Form::ConstantPart(whole) => with_constant(&whole.replace("$1", &texts[0])),
            Form::CopyData => {
                [frontend::query(&self.sql), frontend::copy_data(texts[0].as_bytes())].concat()
            }
            Form::Verbatim => frontend::query(&self.sql.replace("$1", &texts[0])),
        };
        messages.extend(self.after.map(frontend::query).unwrap_or_default());
        Request { login: self.login, messages, answers: 1 + usize::from(self.after.is_some()) }
    }
}

pub(super) fn all(subject: &mut Subject, files: &Files) -> Vec<Target> {
    let mut targets = Vec::new();
    targets.extend(subject.rows(FUNCTIONS).iter().flat_map(|row| function(row)));
    targets.extend(subject.rows(OPERATORS).iter().flat_map(|row| operator(row)));
    targets.extend(subject.rows(TYPES).iter().flat_map(|row| input(&row[0])));
    for row in subject.rows(SETTINGS) {
        let sql = format!("select set_config('{}', $1, true) is null", row[0]);
        let name = format!("setting {}", row[0]);
        let target = Target::new(name, Form::Parameters, sql, vec![Values::text(&row[1])]);
        targets.push(Target { login: Login::Superuser, after: Some(AFTER_SETTING), ..target });
    }
    for sql in clauses::LONG_PARTS {
        let values = vec![Values::listed("", &[sql])];
        targets.push(Target::new(format!("clause {sql}"), Form::Verbatim, "$1".to_owned(), values));
    }
    for (sql, usual) in clauses::CONSTANTS {
        let values = vec![Values::text(usual)];
        targets.push(Target::new(
            format!("constant {sql}"),
            Form::Constant,
            (*sql).to_owned(),
            values,
        ));
    }
    for text in clauses::CONNECTIONS {
        let sql = "create subscription s connection $1 publication a with (connect = false)";
        let (name, values) = (format!("connection {text}"), vec![Values::text("1")]);
        targets.push(Target::new(name, Form::ConstantPart(text), sql.to_owned(), values));
    }
    for sql in clauses::COPIES {
        let (name, values) = (format!("data {sql}"), vec![Values::text("1,a")]);
        targets.push(Target::new(name, Form::CopyData, (*sql).to_owned(), values));
    }
    for sql in clauses::REPLICATION {
        let (name, values) = (format!("replication {sql}"), vec![Values::text("a")]);
        let target = Target::new(name, Form::Verbatim, (*sql).to_owned(), values);
        targets.push(Target { login: Login::Replication, ..target });
    }
    // Only these connect, and only to the publisher of `files`.
    for option in FILE_OPTIONS {
        let sql = "create subscription s connection $1 publication a with (create_slot = false)";
        let texts = files.paths().map(|path| format!("{} {option}='{path}'", files.connection()));
        let values = Values::listed(&files.connection(), &texts.each_ref().map(String::as_str));
        targets.push(Target::new(
            format!("file {option}"),
            Form::Constant,
            sql.into(),
            vec![values],
        ));
    }
    targets
}

/// The lists of actual types with which to call something that is declared with `types`.
fn instances(types: &[&str]) -> Vec<Vec<String>> {
    let has_range = types.iter().any(|name| name.starts_with("any") && name.ends_with("range"));
    let instance = |element: &str| {
        let actual = |name: &&str| match *name {
            "internal" => None,
            "\"any\""
            | "anyelement"
            | "anynonarray"
            | "anycompatible"
            | "anycompatiblenonarray" => Some(element.to_owned()),
            "anyarray" | "anycompatiblearray" => Some(format!("{element}[]")),
            "anyrange" | "anycompatiblerange" => Some("int4range".to_owned()),
            "anymultirange" | "anycompatiblemultirange" => Some("int4multirange".to_owned()),
            "anyenum" => Some("mood".to_owned()),
            "record" => Some("a".to_owned()),
            other => Some(other.to_owned()),
        };
        types.iter().map(actual).collect::<Option<Vec<String>>>()
    };
    let elements = ELEMENTS.into_iter().filter(|element| !has_range || *element == "integer");
    let mut instances: Vec<_> = elements.filter_map(instance).collect();
    instances.dedup();
    instances
}

fn parameters(types: &[String]) -> Vec<String> {
    (1..).zip(types).map(|(number, name)| format!("${number}::text::{name}")).collect()
}

/// A target that computes `expression` and converts it to text.
fn call(name: String, expression: &str, types: &[String]) -> Target {
    let sql = format!("select count(r::text) from (select {expression} as r) s");
    Target::new(name, Form::Parameters, sql, types.iter().map(|name| Values::of(name)).collect())
}

fn function(row: &[String]) -> Vec<Target> {
    let [name, kind, is_variadic, aggregate_kind, declared] = row else { return Vec::new() };
    let is_ordered_set = aggregate_kind != "n";
    let is_variadic = is_variadic == "t" && !is_ordered_set;
    let mut declared: Vec<&str> = declared.split(',').collect();
    if let Some(last @ &mut "\"any\"") = declared.last_mut().filter(|_| is_variadic) {
        *last = "anyarray";
    }
    let target = |types: Vec<String>| {
        let mut arguments = parameters(&types);
        let last = arguments.pop().unwrap_or_default();
        let expression = if is_ordered_set {
            format!("{name}({}) within group (order by {last})", arguments.join(", "))
        } else {
            arguments.push(if is_variadic { format!("variadic {last}") } else { last });
            format!("{name}({}){}", arguments.join(", "), if kind == "w" { " over ()" } else { "" })
        };
        let shown = name.trim_start_matches("pg_catalog.");
        call(format!("function {shown}({})", types.join(", ")), &expression, &types)
    };
    instances(&declared).into_iter().map(target).collect()
}

fn operator(row: &[String]) -> Vec<Target> {
    let declared: Vec<&str> =
        row[1..].iter().map(String::as_str).filter(|t| !t.is_empty()).collect();
    let target = |types: Vec<String>| {
        let mut words = parameters(&types);
        words.insert(words.len() - 1, row[0].clone());
        call(format!("operator {}({})", row[0], types.join(", ")), &words.join(" "), &types)
    };
    instances(&declared).into_iter().map(target).collect()
}

/// The input of a type, as a parameter in each format. Arrays share their parser, so they get only
/// their own patterns, except for `text[]`.
fn input(name: &str) -> [Target; 2] {
    let sql = format!("select $1::{name}::text is null");
    let mut values = Values::input_of(name);
    values.is_text = !name.ends_with("[]") || name == "text[]";
    let binary = vec![Values::listed("", BINARY)];
    [
        Target::new(format!("input {name}"), Form::Parameters, sql.clone(), vec![values]),
        Target::new(format!("binary input {name}"), Form::BinaryParameters, sql, binary),
    ]
}
