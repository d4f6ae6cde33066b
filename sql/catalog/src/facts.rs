//! Static metadata of PostgreSQL 16: the columns of the system relations, and their constant rows.

use std::collections::HashMap;
use std::sync::OnceLock;

use functions::context::NoSession;
use functions::static_tables::BuildOnce;
use protocol::TableId;
use types::io::{InputContext, input};
use types::{Datum, Oid, Row, oid};

use crate::descriptor::{Column, Generated, Grant, Relation, RelationKind};
use crate::snapshot::{BOOTSTRAP_ROLE, INFORMATION_SCHEMA, PG_CATALOG, SYS};

/// The definitions of the system relations, one per line: `name oid kind row-type array-type
/// column:type[/modifier][!]…`, where `!` means NOT NULL.
const PG_CATALOG_COLUMNS: &str = include_str!("facts/pg_catalog.txt");
const INFORMATION_SCHEMA_COLUMNS: &str = include_str!("facts/information_schema.txt");
const SYS_COLUMNS: &str = include_str!("facts/sys.txt");
/// The constant rows of the system catalogs. Each relation has a line `@name`, followed by its rows
/// with tab-separated columns.
const ROWS: &str = include_str!("facts/rows.txt");
/// The OID and name of each function that the catalog rows in `ROWS` refer to.
const FUNCTION_NAMES: &str = include_str!("facts/function_names.txt");
/// The input and output functions of the types, one per line: `oid name result argument…`.
const TYPE_FUNCTIONS: &str = include_str!("facts/type_functions.txt");

/// Everybody may read `pg_subscription`, except for its connection strings.
fn column_grants(relation: Oid, column: &str) -> Option<Vec<Grant>> {
    let is_public =
        relation == crate::subscriptions::SUBSCRIPTION_CATALOG && column != "subconninfo";
    is_public.then(|| vec![crate::privileges::default_grant(0, BOOTSTRAP_ROLE, "r")])
}

fn parse_relation(line: &str, schema: Oid) -> Option<Relation> {
    let mut words = line.split_ascii_whitespace();
    let name = words.next()?.to_owned();
    let mut number = || words.next()?.parse::<Oid>().ok();
    let relation_oid = number()?;
    let kind = match words.next()? {
        "r" => RelationKind::Virtual,
        _ => RelationKind::VirtualView,
    };
    let mut number = || words.next()?.parse::<Oid>().ok();
    let (type_oid, array_type_oid) = (number()?, number()?);
    let columns = words
        .zip(1..)
        .filter_map(|(word, number)| {
            let (name, type_name) = word.rsplit_once(':')?;
            let not_null = type_name.ends_with('!');
            let type_name = type_name.trim_end_matches('!');
            let (type_name, modifier) = type_name.split_once('/').unwrap_or((type_name, "-1"));
            Some(Column {
                number,
                name: name.to_owned(),
                type_oid: type_name.parse().ok()?,
                modifier: modifier.parse().ok()?,
                not_null,
                dropped: false,
                default: None,
                missing: None,
                generated: Generated::No,
                owned_sequence: None,
                collation: None,
                grants: column_grants(relation_oid, name),
                comment: None,
                storage: None,
                statistics_target: None,
                options: Vec::new(),
            })
        })
        .collect();
    Some(Relation {
        oid: relation_oid,
        type_oid,
        array_type_oid,
        name,
        schema,
        owner: BOOTSTRAP_ROLE,
        kind,
        table_id: TableId(0),
        columns,
        indexes: Vec::new(),
        next_index: 1,
        constraints: Vec::new(),
        view: None,
        sequence: None,
        grants: None,
        comment: None,
        options: Vec::new(),
        referenced_by: Vec::new(),
        triggers: Vec::new(),
        on_commit: crate::OnCommit::default(),
        partitioning: None,
        partition: None,
        partitions: Vec::new(),
        writers_wait_until: 0,
        marks: crate::Marks::default(),
        inheritance: crate::inheritance::Inheritance::default(),
        of_type: 0,
        index_statistics: Vec::new(),
        index_builds: Vec::new(),
        not_null_names: Vec::new(),
        foreign_keys_disabled: false,
    })
}

/// All system relations, parsed on first use.
pub fn relations() -> &'static [Relation] {
    static RELATIONS: OnceLock<Vec<Relation>> = OnceLock::new();
    RELATIONS.get_or_build(|| {
        let schemas = [
            (PG_CATALOG_COLUMNS, PG_CATALOG),
            (INFORMATION_SCHEMA_COLUMNS, INFORMATION_SCHEMA),
            (SYS_COLUMNS, SYS),
        ];
        schemas
            .iter()
            .flat_map(|(text, schema)| {
                text.lines().filter_map(|line| parse_relation(line, *schema))
            })
            .collect()
    })
}

/// Rows of a relation of `pg_catalog` that are the same in every database.
pub fn rows(relation: &str) -> &'static [Row] {
    static TABLES: OnceLock<HashMap<&'static str, Vec<Row>>> = OnceLock::new();
    TABLES.get_or_build(parse_rows).get(relation).map_or(&[], Vec::as_slice)
}

fn parse_rows() -> HashMap<&'static str, Vec<Row>> {
    let session = NoSession::default();
    let formats = functions::EvalContext::formats(&session);
    let context = InputContext { formats, now: 0 };
    let mut tables: HashMap<&'static str, Vec<Row>> = HashMap::new();
    for block in ROWS.split('@').skip(1) {
        let mut lines = block.lines();
        let Some(name) = lines.next() else { continue };
        let Some(relation) = relations()
            .iter()
            .find(|relation| relation.schema == PG_CATALOG && relation.name == name)
        else {
            continue;
        };
        let rows = lines.map(|line| {
            line.split('\t')
                .zip(&relation.columns)
                .map(|(text, column)| match (text, column.type_oid) {
                    ("\\N", _) => Datum::Null,
                    (number, oid::REGPROC) => Datum::Oid(number.parse().unwrap_or(0)),
                    (text, type_oid) => input(type_oid, text, -1, &context).unwrap_or_default(),
                })
                .collect()
        });
        let mut rows: Vec<Row> = rows.collect();
        if name == "pg_collation" {
            rows.extend(icu_collations());
        }
        if let "pg_opclass" | "pg_opfamily" = name {
            add_listed_classes(&mut rows, relation.columns.len());
        }
        tables.insert(name, rows);
    }
    tables
}

/// Appends the operator classes of inverted indexes to the rows of `pg_opclass` or `pg_opfamily`.
/// Each class forms its own family. A `pg_opfamily` row consists of the first columns of the
/// `pg_opclass` row, so the caller passes the number of columns to keep as `width`.
fn add_listed_classes(rows: &mut Vec<Row>, width: usize) {
    const FIRST_CLASS: Oid = 14_000;
    for (class, number) in functions::inverted::OperatorClass::all().iter().zip(FIRST_CLASS..) {
        let method = crate::pg_catalog::classes::method_oid(class.method);
        let is_same = |row: &Row| matches!(&row[..], [_, Datum::Oid(of), Datum::Text(name), ..] if *of == method && **name == *class.name);
        if !rows.iter().any(is_same) {
            let mut row = vec![Datum::Oid(number), Datum::Oid(method), Datum::text(&*class.name)];
            row.extend([PG_CATALOG, BOOTSTRAP_ROLE, number, class.input].map(Datum::Oid));
            row.extend([Datum::Bool(class.is_default), Datum::Oid(0)]);
            row.truncate(width);
            rows.push(row);
        }
    }
}

/// The rows of `pg_collation` for the ICU collations.
fn icu_collations() -> impl Iterator<Item = Row> {
    functions::collations::icu().iter().map(|known| {
        Row::from([
            Datum::Oid(known.oid),
            Datum::text(known.name.as_str()),
            Datum::Oid(PG_CATALOG),
            Datum::Oid(BOOTSTRAP_ROLE),
            crate::scope::letter('i'),
            Datum::Bool(true),
            Datum::Int4(-1),
            Datum::Null,
            Datum::Null,
            Datum::text(known.locale),
            Datum::Null,
            Datum::text(functions::collations::VERSION),
        ])
    })
}

/// The name of a function that only appears in the system catalogs, such as `array_in`.
pub fn function_name(function: Oid) -> Option<&'static str> {
    names().0.get(&function).copied()
}

/// The inverse of [`function_name`].
pub(crate) fn function_by_name(name: &str) -> Option<Oid> {
    names().1.get(name).copied()
}

/// An input or output function of a type. It is listed in `pg_proc`, but cannot be called.
pub struct TypeFunction {
    pub oid: Oid,
    pub name: &'static str,
    pub result: Oid,
    pub arguments: Vec<Oid>,
}

pub fn type_functions() -> &'static [TypeFunction] {
    static FUNCTIONS: OnceLock<Vec<TypeFunction>> = OnceLock::new();
    FUNCTIONS.get_or_build(|| {
        TYPE_FUNCTIONS
            .lines()
            .filter_map(|line| {
                let mut words = line.split_ascii_whitespace();
                let oid = words.next()?.parse().ok()?;
                let name = words.next()?;
                let result = words.next()?.parse().ok()?;
                let arguments = words.filter_map(|word| word.parse().ok()).collect();
                Some(TypeFunction { oid, name, result, arguments })
            })
            .collect()
    })
}

type FunctionNames = (HashMap<Oid, &'static str>, HashMap<&'static str, Oid>);

fn names() -> &'static FunctionNames {
    static NAMES: OnceLock<FunctionNames> = OnceLock::new();
    NAMES.get_or_build(|| {
        let pairs = || {
            FUNCTION_NAMES.lines().filter_map(|line| {
                let (number, name) = line.split_once('\t')?;
                Some((number.parse::<Oid>().ok()?, name))
            })
        };
        (pairs().collect(), pairs().map(|(number, name)| (name, number)).collect())
    })
}

/// A string datum.
pub(crate) fn text(value: &str) -> Datum {
    Datum::Text(value.into())
}
