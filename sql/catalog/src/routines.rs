//! Functions that users made, as the rules of resolution see functions.
//!
//! Plans refer to functions by reference, built-in or not. So each distinct signature is kept for the life of the
//! process: a function replaced by one of the same signature adds nothing, only its body is looked up again.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::{Mutex, OnceLock, PoisonError};

use functions::definition::{
    AggregateDef, FunctionBody, FunctionDef, FunctionKind, MadeAggregate, Volatility,
};
use types::{Oid, oid};

use crate::descriptor::{AggregateParts, Routine};
use crate::snapshot::Catalog;

/// All that a signature is made of.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Signature {
    oid: Oid,
    name: String,
    arguments: Vec<Oid>,
    argument_names: Vec<String>,
    defaults: Vec<String>,
    variadic: Oid,
    result: Oid,
    columns: Vec<(String, Oid)>,
    procedure: bool,
    set: bool,
    strict: bool,
    volatility: char,
    leakproof: bool,
    aggregate: Option<AggregateSignature>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct AggregateSignature {
    transition: Interned,
    state: Oid,
    initial: Option<String>,
    finish: Option<Interned>,
    finish_extra: bool,
    direct: Option<u16>,
}

/// A function of which there is one for each signature.
#[derive(Clone, Copy)]
pub(crate) struct Interned(pub &'static FunctionDef);

impl PartialEq for Interned {
    fn eq(&self, other: &Interned) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Interned {}

impl Hash for Interned {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::ptr::hash(self.0, state);
    }
}

/// A function by its number, whoever made it.
pub fn by_oid(catalog: &Catalog, function: Oid) -> Option<&'static FunctionDef> {
    functions::tables::function(function)
        .or_else(|| catalog.routine(function).map(|routine| definition(catalog, routine)))
}

fn aggregate_signature(catalog: &Catalog, parts: &AggregateParts) -> Option<AggregateSignature> {
    let finish = match parts.finish {
        0 => None,
        finish => Some(Interned(by_oid(catalog, finish)?)),
    };
    Some(AggregateSignature {
        transition: Interned(by_oid(catalog, parts.transition)?),
        state: parts.state,
        initial: parts.initial.clone(),
        finish,
        finish_extra: parts.finish_extra,
        direct: parts.direct,
    })
}

/// The columns of a routine's rows: its output arguments, or the fields of the composite type it returns.
pub fn output_columns(catalog: &Catalog, routine: &Routine) -> Vec<(String, Oid)> {
    let named: Vec<(String, Oid)> = routine
        .outputs()
        .enumerate()
        .map(|(index, argument)| match argument.name.as_str() {
            "" => (format!("column{}", index + 1), argument.type_oid),
            name => (name.to_owned(), argument.type_oid),
        })
        .collect();
    if !named.is_empty() {
        return named;
    }
    crate::user_values::composite_fields(catalog, routine.result)
        .map(|fields| fields.into_iter().map(|(name, ty, ..)| (name, ty)).collect())
        .unwrap_or_default()
}

/// The routine as a call resolves to it.
pub fn definition(catalog: &Catalog, routine: &Routine) -> &'static FunctionDef {
    let columns = output_columns(catalog, routine);
    // A CALL gives something in the place of output arguments as well.
    let inputs: Vec<_> = match routine.procedure {
        true => routine.arguments.iter().collect(),
        false => routine.inputs().collect(),
    };
    let argument_names = if inputs.iter().any(|argument| !argument.name.is_empty()) {
        inputs.iter().map(|argument| argument.name.clone()).collect()
    } else {
        Vec::new()
    };
    let is_variadic = inputs.last().is_some_and(|argument| argument.mode == 'v');
    let variadic = match inputs.last() {
        Some(last) if is_variadic && last.type_oid == oid::ANYARRAY => oid::ANYELEMENT,
        Some(last) if is_variadic && last.type_oid == oid::ANYCOMPATIBLEARRAY => oid::ANYCOMPATIBLE,
        Some(last) if is_variadic => functions::type_catalog::element_type(catalog, last.type_oid),
        _ => 0,
    };
    intern(Signature {
        oid: routine.oid,
        name: routine.name.clone(),
        arguments: inputs.iter().map(|argument| argument.type_oid).collect(),
        argument_names,
        defaults: inputs.iter().filter_map(|argument| argument.default.clone()).collect(),
        variadic,
        result: routine.result,
        columns,
        procedure: routine.procedure,
        set: routine.returns_set,
        strict: routine.strict,
        volatility: routine.volatility,
        leakproof: routine.leakproof,
        aggregate: routine.aggregate.as_ref().and_then(|parts| aggregate_signature(catalog, parts)),
    })
}

/// The functions of a name in these schemas; one hides those of later schemas with the same arguments.
pub fn candidates(catalog: &Catalog, schemas: &[Oid], name: &str) -> Vec<&'static FunctionDef> {
    let mut found: Vec<&'static FunctionDef> = Vec::new();
    for schema in schemas {
        for routine in catalog.routines_named(*schema, name) {
            let made = definition(catalog, routine);
            if found.iter().all(|known| known.arguments != made.arguments) {
                found.push(made);
            }
        }
        if let Some(user_type) = catalog.user_type_by_name(*schema, name) {
            for &made in crate::ranges::constructors(catalog, user_type) {
                if found.iter().all(|known| known.arguments != made.arguments) {
                    found.push(made);
                }
            }
        }
    }
    found
}

fn aggregate_body(signature: &AggregateSignature) -> &'static AggregateDef {
    let made: &'static MadeAggregate = Box::leak(Box::new(MadeAggregate {
        transition: signature.transition.0,
        state: signature.state,
        initial: signature.initial.clone().map(|text| &*Box::leak(text.into_boxed_str())),
        finish: signature.finish.map(|finish| finish.0),
        finish_extra: signature.finish_extra,
        direct: signature.direct.map_or(0, usize::from),
    }));
    Box::leak(Box::new(AggregateDef {
        start: |_| unreachable!("what was made begins by itself"),
        skips_null: made.transition.strict,
        kind: if signature.direct.is_some() { 'o' } else { 'n' },
        direct_arguments: signature.direct.map_or(0, usize::from),
        made: Some(made),
    }))
}

fn leak_names(names: &[String]) -> &'static [&'static str] {
    let names: Vec<&'static str> =
        names.iter().map(|name| &*Box::leak(name.clone().into_boxed_str())).collect();
    Box::leak(names.into_boxed_slice())
}

fn intern(signature: Signature) -> &'static FunctionDef {
    static KNOWN: OnceLock<Mutex<HashMap<Signature, &'static FunctionDef>>> = OnceLock::new();
    let mut known =
        KNOWN.get_or_init(Mutex::default).lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(found) = known.get(&signature) {
        return found;
    }
    let (column_names, column_types): (Vec<String>, Vec<Oid>) =
        signature.columns.iter().cloned().unzip();
    let columns: Vec<(&'static str, Oid)> =
        leak_names(&column_names).iter().copied().zip(column_types).collect();
    let made = Box::leak(Box::new(FunctionDef {
        oid: signature.oid,
        name: Box::leak(signature.name.clone().into_boxed_str()),
        arguments: Box::leak(signature.arguments.clone().into_boxed_slice()),
        argument_names: leak_names(&signature.argument_names),
        defaults: leak_names(&signature.defaults),
        variadic: signature.variadic,
        result: signature.result,
        columns: Box::leak(columns.into_boxed_slice()),
        kind: match (signature.procedure, signature.set) {
            _ if signature.aggregate.is_some() => FunctionKind::Aggregate,
            (true, _) => FunctionKind::Procedure,
            (false, true) => FunctionKind::SetReturning,
            (false, false) => FunctionKind::Scalar,
        },
        strict: signature.strict,
        volatility: match signature.volatility {
            'i' => Volatility::Immutable,
            's' => Volatility::Stable,
            _ => Volatility::Volatile,
        },
        body: match &signature.aggregate {
            Some(aggregate) => FunctionBody::Aggregate(aggregate_body(aggregate)),
            None => FunctionBody::Routine { set: signature.set, leakproof: signature.leakproof },
        },
    }));
    known.insert(signature, made);
    made
}
