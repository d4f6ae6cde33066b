//! Propagates the field names and types of anonymous records through function calls.

use functions::record_shapes::{
    fields, has_mixed_names, identifier, mixed_names, names, row_type, typed_row,
};
use functions::{FunctionDef, ResolvedFunction};
use types::{Collation, Oid, SqlType, oid};

use super::collations::combined;
use crate::expression::{Call, Expr};
use crate::walk::type_of;

/// Adds the field names and types of anonymous records to a resolved call. A record result gets its
/// fields from the function's OUT parameters or from its polymorphic arguments. If the function
/// needs the field names of a record argument, that argument's entry in `argument_types` is changed
/// from `record` to an OID that identifies the names.
pub fn refine(resolved: &mut ResolvedFunction, argument_types: &mut [Oid], arguments: &[Expr]) {
    let function = &resolved.definition;
    let is_user_defined = function.oid >= oid::FIRST_USER_OID;
    if is_user_defined && function.aggregate.is_none() {
        let records =
            argument_types.iter_mut().zip(arguments).filter(|pair| *pair.0 == oid::RECORD);
        records.for_each(|(ty, argument)| *ty = identifier(shaped_type(argument)));
    }
    if resolved.result.oid == oid::RECORD && !resolved.columns.is_empty() {
        let fields =
            resolved.columns.iter().map(|column| (column.0.clone(), SqlType::new(column.1)));
        resolved.result = typed_row(fields);
        return;
    }
    if is_user_defined {
        return;
    }
    if is_anonymous(resolved.result.oid) && function.result != resolved.result.oid {
        resolved.result.modifier = common_shape(arguments);
    }
    name_added_record(function, argument_types, arguments);
    for (ty, argument) in argument_types.iter_mut().zip(arguments) {
        // The functions named below need the field names of a record argument. Pass them an OID
        // that identifies the names instead of plain `record`. `array_agg` stores that OID as the
        // array's element type.
        if *ty == oid::RECORD
            && (function.name.contains("json")
                || matches!(&*function.name, "array_agg" | "hstore" | "populate_record"))
        {
            *ty = identifier(shaped_type(argument));
        }
    }
}

/// As [`refine`], for an operator. Only `||` returns anonymous records.
pub fn refine_operator(call: &mut Call) {
    if call.ty.oid == oid::RECORD_ARRAY && call.function.oid < oid::FIRST_USER_OID {
        call.ty.modifier = common_shape(&call.arguments);
        name_added_record(&call.function, &mut call.argument_types, &call.arguments);
    }
}

/// Passes the field names of a record that is added to an array, which keeps them in its element type.
fn name_added_record(function: &FunctionDef, argument_types: &mut [Oid], arguments: &[Expr]) {
    if matches!(&*function.name, "array_append" | "array_prepend") {
        let records =
            argument_types.iter_mut().zip(arguments).filter(|pair| *pair.0 == oid::RECORD);
        records.for_each(|(ty, argument)| *ty = identifier(shaped_type(argument)));
    }
}

pub fn is_anonymous(ty: Oid) -> bool {
    matches!(ty, oid::RECORD | oid::RECORD_ARRAY)
}

/// Returns the type modifier for the common type of these values, if they are anonymous records or
/// arrays of them. The modifier identifies their field names, and also their field types if those
/// agree. For names that differ or are unknown, see [`mixed_names`].
pub fn common_shape(values: &[Expr]) -> i32 {
    let values = values.iter().filter(|value| !super::expressions::is_null_constant(value));
    let shapes = values.map(shaped_type).filter(|ty| is_anonymous(ty.oid)).map(|ty| ty.modifier);
    let common = shapes.reduce(|one, other| {
        if one == other {
            one
        } else if names_only(one) == names_only(other) {
            merged_shape(one, other).unwrap_or_else(|| names_only(one))
        } else {
            let [one, other] = [one, other].map(|shape| SqlType::with_modifier(oid::RECORD, shape));
            mixed_names(identifier(one), identifier(other))
        }
    });
    common.unwrap_or(-1)
}

/// The shape of records whose fields differ only in their modifiers and collations. `None` if they
/// differ in more, or if no field has a collation to keep.
pub fn merged_shape(one: i32, other: i32) -> Option<i32> {
    let [one, other] = [one, other].map(|shape| fields(SqlType::with_modifier(oid::RECORD, shape)));
    let (mut merged, other) = one.zip(other).filter(|(one, other)| one.len() == other.len())?;
    for ((_, own), (_, other)) in merged.iter_mut().zip(other) {
        let is_text = |ty: SqlType| matches!(ty.oid, oid::TEXT | oid::VARCHAR);
        if own.oid != other.oid && !(is_text(*own) && is_text(other)) {
            return None;
        }
        own.modifier = if own.modifier == other.modifier { own.modifier } else { -1 };
        own.collation = combined(own.collation, other.collation).unwrap_or(Collation::Conflict);
    }
    let has_collation = merged.iter().any(|field| field.1.collation != Collation::Default);
    has_collation.then(|| typed_row(merged).modifier)
}

/// Whether the type modifier `shape` stands for records that differ in their field names.
pub fn are_names_mixed(shape: i32) -> bool {
    has_mixed_names(identifier(SqlType::with_modifier(oid::RECORD, shape)))
}

/// Drops the field types from the type of an anonymous record. `shape` is a type modifier that
/// identifies the record's field names and types. Returns the modifier that identifies the names
/// alone.
pub fn names_only(shape: i32) -> i32 {
    if are_names_mixed(shape) {
        return shape;
    }
    let ty = identifier(SqlType::with_modifier(oid::RECORD, shape));
    names(ty).map_or(-1, |names| row_type(names.to_vec()).modifier)
}

/// The type of an expression. For an anonymous record, the type also identifies the record's fields
/// if they are known, as for a row constructor or a row that was cast to `record`.
pub fn shaped_type(expr: &Expr) -> SqlType {
    limits::check();
    let ty = type_of(expr);
    if !is_anonymous(ty.oid) || ty.modifier >= 0 {
        return ty;
    }
    match expr {
        Expr::Cast(cast)
            if ty.oid == oid::RECORD
                && matches!(cast.path, functions::CastPath::Relabel { .. }) =>
        {
            shaped_type(&cast.operand)
        }
        Expr::Array { elements, .. } => SqlType::with_modifier(ty.oid, common_shape(elements)),
        Expr::Row { fields, .. } => typed_row((1..).zip(fields).map(|(number, field)| {
            let ty = shaped_type(field);
            (
                format!("f{number}"),
                if ty.oid == oid::UNKNOWN { SqlType::new(oid::TEXT) } else { ty },
            )
        })),
        _ => ty,
    }
}
