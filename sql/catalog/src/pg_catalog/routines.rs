//! The rows of `pg_proc`, and the list of built-in extensions.

use std::collections::HashMap;

use std::borrow::Cow;

use functions::definition::{FunctionBody, FunctionDef, FunctionKind, Volatility};
use functions::tables;
use types::{Datum, Oid, Row, oid};

use crate::built_in_functions::all_changes;
use crate::descriptor::Routine;
use crate::facts::{self, TypeFunction, text};
use crate::scope::{Scope, array, letter, oid_vector, opt_acl, text_array};
use crate::snapshot::{BOOTSTRAP_ROLE, PG_CATALOG, SYS};

/// OIDs in `pg_language`.
const INTERNAL_LANGUAGE: Oid = 12;
const SQL_LANGUAGE: Oid = 14;
const PLPGSQL_LANGUAGE: Oid = 12_760;
/// The OID of the `plpgsql` extension, which is installed in every database.
pub const PLPGSQL_EXTENSION: Oid = 12_756;

pub fn function_schema(function: &FunctionDef) -> Oid {
    if functions::extensions::is_in_sys(&function.name) { SYS } else { PG_CATALOG }
}

fn function_row(function: &FunctionDef) -> Row {
    let kind = match function.kind {
        FunctionKind::Scalar | FunctionKind::SetReturning => 'f',
        FunctionKind::Aggregate => 'a',
        FunctionKind::Window => 'w',
        FunctionKind::Procedure => 'p',
    };
    let is_set = matches!(function.body, FunctionBody::Set(_) | FunctionBody::CatalogSet)
        || function.kind == FunctionKind::SetReturning;
    let volatility = match function.volatility {
        Volatility::Immutable => 'i',
        Volatility::Stable => 's',
        Volatility::Volatile => 'v',
    };
    let (all_types, modes, names) = outputs(function);
    vec![
        Datum::Oid(function.oid),
        text(&function.name),
        Datum::Oid(function_schema(function)),
        Datum::Oid(BOOTSTRAP_ROLE),
        Datum::Oid(INTERNAL_LANGUAGE),
        Datum::Float4(1.0),
        Datum::Float4(if is_set { 1_000.0 } else { 0.0 }),
        Datum::Oid(function.variadic),
        Datum::Oid(0),
        letter(kind),
        Datum::Bool(false),
        Datum::Bool(false),
        Datum::Bool(function.strict),
        Datum::Bool(is_set),
        letter(volatility),
        letter('s'),
        Datum::Int2(function.arguments.len() as i16),
        Datum::Int2(function.defaults.len() as i16),
        Datum::Oid(function.result),
        oid_vector(function.arguments.iter().copied()),
        all_types,
        modes,
        names,
        if function.defaults.is_empty() {
            Datum::Null
        } else {
            text(&function.defaults.join(", "))
        },
        Datum::Null,
        text(if kind == 'a' { "aggregate_dummy" } else { &function.name }),
        Datum::Null,
        Datum::Null,
        Datum::Null,
        Datum::Null,
    ]
}

/// The values of the `pg_proc` columns `proallargtypes`, `proargmodes` and `proargnames` for a
/// built-in function.
fn outputs(function: &FunctionDef) -> (Datum, Datum, Datum) {
    let inputs = function.arguments.len();
    let name = |position: usize| function.argument_names.get(position).map_or("", String::as_str);
    if function.columns.is_empty() && function.variadic == 0 {
        let names = if function.argument_names.is_empty() {
            Datum::Null
        } else {
            text_array(oid::TEXT, (0..inputs).map(name))
        };
        return (Datum::Null, Datum::Null, names);
    }
    let types = function.arguments.iter().copied().chain(function.columns.iter().map(|c| c.1));
    let mode = |position: usize| {
        if position >= inputs {
            b'o'
        } else if function.variadic != 0 && position + 1 == inputs {
            b'v'
        } else {
            b'i'
        }
    };
    let total = inputs + function.columns.len();
    let has_names = !function.columns.is_empty() || !function.argument_names.is_empty();
    (
        array(oid::OID, types.map(Datum::Oid).collect()),
        array(oid::CHAR, (0..total).map(|position| Datum::Char(mode(position))).collect()),
        if has_names {
            let columns = function.columns.iter().map(|column| column.0.as_str());
            text_array(oid::TEXT, (0..inputs).map(name).chain(columns))
        } else {
            Datum::Null
        },
    )
}

/// The `pg_proc` row of a type's input or output function. Clients join these rows with `pg_type`.
fn type_function_row(function: &TypeFunction) -> Row {
    let shown = FunctionDef {
        oid: function.oid,
        name: Cow::Borrowed(function.name),
        arguments: Cow::Borrowed(&[]),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result: function.result,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: true,
        volatility: Volatility::Stable,
        body: FunctionBody::Catalog,
    };
    let mut row = function_row(&shown);
    row[16] = Datum::Int2(function.arguments.len() as i16);
    row[19] = oid_vector(function.arguments.iter().copied());
    row
}

/// The `pg_proc` row of a user-defined routine.
fn routine_row(scope: &Scope<'_>, routine: &Routine) -> Row {
    let inputs: Vec<Oid> = routine.input_types();
    let has_modes = routine.arguments.iter().any(|argument| argument.mode != 'i');
    let has_names = routine.arguments.iter().any(|argument| !argument.name.is_empty());
    let defaults: Vec<String> = routine
        .inputs()
        .filter_map(|argument| argument.default.as_deref())
        .map(|default| crate::definitions::expression(scope, None, default, false))
        .collect();
    let variadic = routine.arguments.iter().find(|argument| argument.mode == 'v');
    let language = match routine.language.as_str() {
        "internal" => INTERNAL_LANGUAGE,
        "sql" => SQL_LANGUAGE,
        _ => PLPGSQL_LANGUAGE,
    };
    let mut row = vec![Datum::Null; 30];
    row[0] = Datum::Oid(routine.oid);
    row[1] = text(&routine.name);
    row[2] = Datum::Oid(routine.schema);
    row[3] = Datum::Oid(routine.owner);
    row[4] = Datum::Oid(language);
    row[5] = Datum::Float4(routine.cost);
    row[6] = Datum::Float4(routine.rows);
    row[7] = Datum::Oid(variadic.map_or(0, |argument| {
        functions::type_catalog::element_type(scope.catalog, argument.type_oid)
    }));
    row[8] = Datum::Oid(0);
    row[9] = letter(match (routine.procedure, &routine.aggregate) {
        (true, _) => 'p',
        (false, Some(_)) => 'a',
        (false, None) => 'f',
    });
    row[10] = Datum::Bool(routine.security_definer);
    row[11] = Datum::Bool(routine.leakproof);
    row[12] = Datum::Bool(routine.strict);
    row[13] = Datum::Bool(routine.returns_set);
    row[14] = letter(routine.volatility);
    row[15] = letter(routine.parallel);
    row[16] = Datum::Int2(inputs.len() as i16);
    row[17] = Datum::Int2(defaults.len() as i16);
    row[18] = Datum::Oid(routine.result);
    row[19] = oid_vector(inputs);
    if has_modes {
        let arguments = routine.arguments.iter();
        row[20] = array(oid::OID, arguments.map(|each| Datum::Oid(each.type_oid)).collect());
        let arguments = routine.arguments.iter();
        row[21] = array(oid::CHAR, arguments.map(|each| Datum::Char(each.mode as u8)).collect());
    }
    if has_names {
        row[22] = text_array(oid::TEXT, routine.arguments.iter().map(|each| each.name.as_str()));
    }
    if !defaults.is_empty() {
        row[23] = text(&defaults.join(", "));
    }
    row[25] = text(if routine.standard_body.is_some() { "" } else { &routine.body });
    if routine.standard_body.is_some() {
        row[27] = text(&routine.body);
    }
    if !routine.settings.is_empty() {
        let settings = routine.settings.iter().map(|(name, value)| format!("{name}={value}"));
        row[28] = text_array(oid::TEXT, settings);
    }
    row[29] = opt_acl(scope.catalog, routine.grants.as_ref());
    row
}

pub fn pg_proc(scope: &Scope<'_>) -> Vec<Row> {
    let others = |wanted: &dyn Fn(&TypeFunction) -> bool| -> Vec<Row> {
        facts::type_functions()
            .iter()
            .filter(|function| wanted(function) && tables::function(function.oid).is_none())
            .map(type_function_row)
            .collect()
    };
    let mut rows: Vec<Row>;
    if let Some(wanted) = scope.equal_oid("oid") {
        rows = tables::function(wanted).map(function_row).into_iter().collect();
        rows.extend(others(&|function| function.oid == wanted));
    } else if let Some(name) = scope.equal_text("proname") {
        rows =
            tables::functions_named(name).iter().map(|function| function_row(function)).collect();
        rows.extend(others(&|function| function.name == name));
    } else {
        rows = tables::all_functions().map(function_row).collect();
        rows.extend(others(&|_| true));
    }
    let changes: HashMap<Oid, _> =
        all_changes(scope.catalog).map(|(function, change)| (function.oid, change)).collect();
    for row in &mut rows {
        let Datum::Oid(function) = row[0] else { continue };
        let Some(change) = changes.get(&function) else { continue };
        row[29] = opt_acl(scope.catalog, change.grants.as_ref());
        if change.is_immutable {
            row[14] = letter('i');
        }
    }
    let wanted_oid = scope.equal_oid("oid");
    let wanted_name = scope.equal_text("proname");
    let user_defined = scope.routines().filter(|routine| {
        wanted_oid.is_none_or(|wanted| routine.oid == wanted)
            && wanted_name.is_none_or(|wanted| routine.name == wanted)
    });
    rows.extend(user_defined.map(|routine| routine_row(scope, routine)));
    rows
}

/// Extensions whose functions are built in. CREATE EXTENSION only records that they are installed.
pub const AVAILABLE_EXTENSIONS: &[(&str, &str, &str)] = &[
    ("bloom", "1.0", "bloom access method - signature file based index"),
    ("btree_gin", "1.3", "support for indexing common datatypes in GIN"),
    ("btree_gist", "1.7", "support for indexing common datatypes in GiST"),
    ("citext", "1.6", "data type for case-insensitive character strings"),
    ("cube", "1.5", "data type for multidimensional cubes"),
    ("earthdistance", "1.2", "calculate great-circle distances on the surface of the Earth"),
    ("fuzzystrmatch", "1.2", "determine similarities and distance between strings"),
    ("hstore", "1.8", "data type for storing sets of (key, value) pairs"),
    ("intarray", "1.5", "functions, operators, and index support for 1-D arrays of integers"),
    ("lo", "1.1", "Large Object maintenance"),
    ("ltree", "1.2", "data type for hierarchical tree-like structures"),
    ("moddatetime", "1.0", "functions for tracking last modification time"),
    (
        "pg_stat_statements",
        "1.10",
        "track planning and execution statistics of all SQL statements executed",
    ),
    ("pg_trgm", "1.6", "text similarity measurement and index searching based on trigrams"),
    ("pgaudit", "16.0", "selects statements and tables for the audit log"),
    ("pgcrypto", "1.3", "cryptographic functions"),
    ("pgstattuple", "1.5", "show tuple-level statistics"),
    ("plpgsql", "1.0", "PL/pgSQL procedural language"),
    ("tablefunc", "1.0", "functions that manipulate whole tables, including crosstab"),
    ("tsm_system_rows", "1.0", "TABLESAMPLE method which accepts number of rows as a limit"),
    ("unaccent", "1.1", "text search dictionary that removes accents"),
    ("uuid-ossp", "1.1", "generate universally unique identifiers (UUIDs)"),
    ("vector", "0.8.0", "vector data type and ivfflat and hnsw access methods"),
];

/// The built-in extensions that only a superuser can create, as in PostgreSQL. `vector` is not among
/// them, because applications create it in their migrations.
pub const UNTRUSTED_EXTENSIONS: [&str; 6] =
    ["bloom", "earthdistance", "moddatetime", "pg_stat_statements", "pgaudit", "pgstattuple"];
