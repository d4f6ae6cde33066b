//! The rows of `pg_hba_file_rules` and `pg_ident_file_mappings`.

use std::path::PathBuf;
use std::sync::Arc;

use gateway::hba::{Addresses, Line, Mapping, Name, Rule, parse, parse_maps};
use types::{Array, Datum, oid};

/// The text that a view shows.
pub(super) enum Shown {
    /// The node's file, which is in force or has an edit that is not loaded yet.
    File(PathBuf, String),
    /// The text in force, which is not that of the node's file.
    InForce(String),
    /// What applies without any file.
    Default(&'static str),
    Unreadable(PathBuf, String),
}

/// Makes a row of a line's number among the valid ones, its file and line, and its contents.
type MakeRow<T> = fn(Option<i32>, [Datum; 2], Result<&T, &str>) -> Vec<Datum>;

pub(super) fn rules(shown: Shown) -> Vec<Vec<Datum>> {
    rows(shown, parse, row)
}

pub(super) fn mappings(shown: Shown) -> Vec<Vec<Datum>> {
    rows(shown, parse_maps, mapping_row)
}

fn rows<T>(shown: Shown, parse: fn(&str) -> Vec<Line<T>>, row: MakeRow<T>) -> Vec<Vec<Datum>> {
    let name = |file: PathBuf| Datum::text(file.display().to_string());
    let (file, lines, has_line_numbers) = match shown {
        Shown::File(file, text) => (name(file), parse(&text), true),
        Shown::InForce(text) => (Datum::Null, parse(&text), true),
        Shown::Default(text) => (Datum::Null, parse(text), false),
        Shown::Unreadable(file, error) => {
            return vec![row(None, [name(file), Datum::Null], Err(&error))];
        }
    };
    let mut correct = 0;
    let rows = lines.iter().map(|Line { number, rule }| {
        correct += i32::from(rule.is_ok());
        let line = if has_line_numbers { integer(*number) } else { Datum::Null };
        let contents = rule.as_ref().map_err(String::as_str);
        row(rule.is_ok().then_some(correct), [file.clone(), line], contents)
    });
    rows.collect()
}

fn mapping_row(
    number: Option<i32>,
    [file, line]: [Datum; 2],
    mapping: Result<&Mapping, &str>,
) -> Vec<Datum> {
    let texts = match mapping {
        Ok(one) => [Some(&*one.map), Some(&*one.identity), Some(&*one.role.text), None],
        Err(error) => [None, None, None, Some(error)],
    };
    let mut row = vec![number.map_or(Datum::Null, Datum::Int4), file, line];
    row.extend(texts.map(|text| text.map_or(Datum::Null, Datum::text)));
    row
}

fn integer(number: usize) -> Datum {
    Datum::Int4(i32::try_from(number).unwrap_or(i32::MAX))
}

fn texts<'a>(texts: impl Iterator<Item = &'a str>) -> Datum {
    Datum::Array(Arc::new(Array::from_elements(oid::TEXT, texts.map(Datum::text).collect())))
}

fn row(number: Option<i32>, [file, line]: [Datum; 2], rule: Result<&Rule, &str>) -> Vec<Datum> {
    let mut row = vec![number.map_or(Datum::Null, Datum::Int4), file, line];
    match rule {
        Ok(rule) => {
            let names = |names: &[Name]| texts(names.iter().map(|name| name.text.as_str()));
            let [address, mask] = match rule.addresses {
                Addresses::All if rule.connection == "local" => [Datum::Null, Datum::Null],
                Addresses::All => [Datum::text("all"), Datum::Null],
                Addresses::Network { address, mask } => {
                    [address, mask].map(|part| Datum::text(part.to_string()))
                }
            };
            let own = rule.options.iter().map(String::as_str);
            let options = Vec::from_iter(own.chain(rule.client_certificate.option()));
            row.extend([
                Datum::text(rule.connection),
                names(&rule.databases),
                names(&rule.users),
                address,
                mask,
                Datum::text(rule.method),
                if options.is_empty() { Datum::Null } else { texts(options.into_iter()) },
                Datum::Null,
            ]);
        }
        Err(error) => {
            row.extend(std::iter::repeat_n(Datum::Null, 7));
            row.push(Datum::text(error));
        }
    }
    row
}
