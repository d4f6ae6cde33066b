//! Implements assignment to part of a variable. The part can be a field, an array element, an array
//! slice, a path in a `jsonb` value, or a key of an `hstore`.

use std::sync::Arc;

use types::{Array, ArrayDimension, Datum, Oid, SqlResult, SqlType, oid, sqlstate};

use crate::host::{Binding, RowLimit};
use crate::interpreter::{Interpreter, error};
use crate::tree::{Part, Sql};

const SUBSCRIPT_ERROR: &str = "2202E";
/// PostgreSQL's limit on the number of elements in an array.
const MAXIMUM_ELEMENTS: i64 = 134_217_727;
const MAXIMUM_DIMENSIONS: usize = 6;

type Typed = (Datum, SqlType);

/// Sets one element of `target`, which is an array or NULL. A one-dimensional array grows to reach
/// the subscript, padded with NULLs. The array is copied only if it is shared, and a failure leaves
/// it unchanged.
pub fn set_element(
    target: &mut Datum,
    element: Oid,
    subscripts: &[i32],
    value: Datum,
) -> SqlResult<()> {
    let array = match target {
        Datum::Array(array) if !array.elements.is_empty() => array,
        _ => {
            let dimensions = subscripts
                .iter()
                .map(|lower| ArrayDimension { length: 1, lower: *lower })
                .collect();
            *target = Datum::Array(Arc::new(Array { element, dimensions, elements: vec![value] }));
            return Ok(());
        }
    };
    if array.dimensions.len() != subscripts.len() {
        return Err(error(SUBSCRIPT_ERROR, "wrong number of array subscripts"));
    }
    let (&[dimension], &[subscript]) = (array.dimensions.as_slice(), subscripts) else {
        let place = offset(array, subscripts)
            .ok_or_else(|| error(SUBSCRIPT_ERROR, "array subscript out of range"))?;
        Arc::make_mut(array).elements[place] = value;
        return Ok(());
    };
    let place = i64::from(subscript) - i64::from(dimension.lower);
    let length = i64::from(dimension.length);
    let grown = length.max(place + 1) - place.min(0);
    check_length(grown)?;
    limits::reserve(usize::try_from(grown - length).unwrap_or(0) * size_of::<Datum>());
    let changed = Arc::make_mut(array);
    if place < 0 {
        let missing = usize::try_from(-place).unwrap_or(0);
        changed.elements.splice(0..0, std::iter::repeat_n(Datum::Null, missing));
        changed.dimensions[0].lower = subscript;
    }
    changed.elements.resize(usize::try_from(grown).unwrap_or(0), Datum::Null);
    changed.dimensions[0].length = i32::try_from(grown).unwrap_or(i32::MAX);
    changed.elements[usize::try_from(place.max(0)).unwrap_or(0)] = value;
    Ok(())
}

fn check_length(length: i64) -> SqlResult<()> {
    if length <= MAXIMUM_ELEMENTS {
        return Ok(());
    }
    Err(error("54000", format!("array size exceeds the maximum allowed ({MAXIMUM_ELEMENTS})")))
}

/// Adds an element to a one-dimensional array, as [`set_element`] does.
pub fn append(array: &mut Arc<Array>, value: Datum) -> SqlResult<()> {
    let ArrayDimension { length, lower } = array.dimensions[0];
    check_length(i64::from(length) + 1)?;
    if lower.checked_add(length + 1).is_none() {
        return Err(error("54000", format!("array lower bound is too large: {lower}")));
    }
    let changed = Arc::make_mut(array);
    changed.elements.push(value);
    changed.dimensions[0].length += 1;
    Ok(())
}

impl Interpreter {
    /// Returns a copy of `old`, a value of type `ty`, in which `new` replaces the part that `parts`
    /// selects.
    pub(crate) fn replaced(
        &self,
        old: &Datum,
        ty: SqlType,
        parts: &[Part],
        new: Typed,
    ) -> SqlResult<Datum> {
        limits::check();
        let base = self.host.base_type(ty);
        let changed = match parts {
            [] => return self.host.coerce(new.0, new.1.oid, ty),
            [Part::Field(name), rest @ ..] => {
                let Some(fields) = self.host.fields_of(base) else {
                    let message =
                        format!("cannot assign to field \"{name}\" of a non-composite value");
                    return Err(error(sqlstate::DATATYPE_MISMATCH, message));
                };
                let Some(position) = fields.iter().position(|field| field.0 == *name) else {
                    return Err(error(
                        sqlstate::UNDEFINED_COLUMN,
                        format!("record has no field \"{name}\""),
                    ));
                };
                self.with_field(old, &fields, position, rest, new)?
            }
            [Part::Index(key)] if base.oid == oid::HSTORE => self.with_hstore_key(old, key, new)?,
            _ if base.oid == oid::JSONB => self.with_json_path(old, parts, new)?,
            _ => self.with_subscripts(old, base, parts, new)?,
        };
        self.host.coerce(changed, base.oid, SqlType::new(ty.oid))
    }

    pub(crate) fn with_field(
        &self,
        old: &Datum,
        fields: &[(String, SqlType)],
        position: usize,
        rest: &[Part],
        new: Typed,
    ) -> SqlResult<Datum> {
        let mut values = if let Datum::Record(values) = old { values.to_vec() } else { Vec::new() };
        values.extend(fields.iter().skip(values.len()).map(|(_, ty)| (ty.oid, Datum::Null)));
        values[position].1 = self.replaced(&values[position].1, fields[position].1, rest, new)?;
        Ok(Datum::record(values))
    }

    fn with_json_path(&self, old: &Datum, parts: &[Part], new: Typed) -> SqlResult<Datum> {
        let mut path = Vec::with_capacity(parts.len());
        for part in parts {
            let Part::Index(subscript) = part else {
                return Err(error(
                    sqlstate::DATATYPE_MISMATCH,
                    "jsonb subscript does not support slices",
                ));
            };
            let (step, given) = self.evaluate(subscript)?;
            path.push(match given.oid {
                oid::INT2 | oid::INT4 => step,
                other => self.host.coerce(step, other, SqlType::new(oid::TEXT))?,
            });
        }
        let value = self.host.coerce(new.0, new.1.oid, SqlType::new(oid::JSONB))?;
        self.host.with_json_part(old, &path, value)
    }

    fn with_hstore_key(&self, old: &Datum, key: &Sql, new: Typed) -> SqlResult<Datum> {
        let text = SqlType::new(oid::TEXT);
        let key = self.evaluate_as(key, text)?;
        let values = vec![old.clone(), key, self.host.coerce(new.0, new.1.oid, text)?];
        let types = [SqlType::new(oid::HSTORE), text, text].into_iter().enumerate();
        let bindings = types.map(|(parameter, ty)| Binding {
            qualifiers: Vec::new(),
            bare: false,
            name: String::new(),
            ty,
            parameter,
            positional: true,
        });
        let sql = "SELECT pg_catalog.hstore_assign($1, $2, $3)";
        let result = self.host.query(sql, &bindings.collect::<Vec<_>>(), values, RowLimit::ALL)?;
        Ok(result.rows.into_iter().flatten().next().unwrap_or_default())
    }

    fn with_subscripts(
        &self,
        old: &Datum,
        ty: SqlType,
        parts: &[Part],
        new: Typed,
    ) -> SqlResult<Datum> {
        let element = self.host.element_type(ty.oid);
        if element == 0 {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "cannot assign to a subscript of a non-array value",
            ));
        }
        let mut bounds = Vec::new();
        for part in parts {
            bounds.push(match part {
                Part::Field(_) => break,
                Part::Index(index) => [Some(1), self.subscript(Some(index))?],
                Part::Slice(lower, upper) => {
                    [self.subscript(lower.as_ref())?, self.subscript(upper.as_ref())?]
                }
            });
        }
        if bounds.len() > MAXIMUM_DIMENSIONS {
            let message = format!("an array can have at most {MAXIMUM_DIMENSIONS} dimensions");
            return Err(error(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let (own, rest) = parts.split_at(bounds.len());
        if own.iter().any(|part| matches!(part, Part::Slice(..))) {
            let value = self.replaced(old, ty, rest, new)?;
            return self.host.with_slice(old.clone(), ty, &bounds, value);
        }
        let subscripts: Vec<i32> = bounds.iter().filter_map(|[_, upper]| *upper).collect();
        let element_type = SqlType::with_modifier(element, ty.modifier);
        let value = self.replaced(&element_at(old, &subscripts), element_type, rest, new)?;
        let mut changed = old.clone();
        set_element(&mut changed, element, &subscripts, value)?;
        Ok(changed)
    }

    /// Whether the variable `index` is an array, and `parts` select one element that can be
    /// modified in place. Returns false for a domain, because its constraints may reject the
    /// modified array.
    pub(crate) fn is_element_of(&self, index: usize, parts: &[Part]) -> bool {
        let (ty, count) = (self.variables[index].ty, leading_subscripts(parts).count());
        (1..=MAXIMUM_DIMENSIONS).contains(&count)
            && !matches!(parts.get(count), Some(Part::Slice(..)))
            && self.host.base_type(ty).oid == ty.oid
            && self.host.element_type(ty.oid) != 0
    }

    /// Assigns an array element in place. [`Interpreter::is_element_of`] must be true.
    pub(crate) fn assign_in_place(
        &mut self,
        index: usize,
        parts: &[Part],
        new: Typed,
    ) -> SqlResult<()> {
        let variable = &self.variables[index];
        variable.require_assignable()?;
        let mut subscripts = Vec::new();
        for subscript in leading_subscripts(parts) {
            let (value, given) = self.evaluate(subscript)?;
            subscripts.push(not_null(self.host.coerce(
                value,
                given.oid,
                SqlType::new(oid::INT4),
            )?)?);
        }
        let element = self.host.element_type(variable.ty.oid);
        let element_type = SqlType::with_modifier(element, variable.ty.modifier);
        let before = element_at(&self.values[index], &subscripts);
        let value = self.replaced(&before, element_type, &parts[subscripts.len()..], new)?;
        set_element(&mut self.values[index], element, &subscripts, value)
    }

    fn subscript(&self, text: Option<&Sql>) -> SqlResult<Option<i32>> {
        let Some(text) = text else { return Ok(None) };
        not_null(self.evaluate_as(text, SqlType::new(oid::INT4))?).map(Some)
    }
}

fn not_null(subscript: Datum) -> SqlResult<i32> {
    match subscript {
        Datum::Int4(subscript) => Ok(subscript),
        _ => Err(error("22004", "array subscript in assignment must not be null")),
    }
}

fn leading_subscripts(parts: &[Part]) -> impl Iterator<Item = &Sql> {
    parts.iter().map_while(|part| if let Part::Index(text) = part { Some(text) } else { None })
}

fn element_at(array: &Datum, subscripts: &[i32]) -> Datum {
    let Datum::Array(array) = array else { return Datum::Null };
    offset(array, subscripts).and_then(|at| array.elements.get(at).cloned()).unwrap_or_default()
}

/// The position of an element, if it is within the array's bounds.
fn offset(array: &Array, subscripts: &[i32]) -> Option<usize> {
    array.dimensions.iter().zip(subscripts).try_fold(0, |offset, (dimension, subscript)| {
        let within = usize::try_from(subscript.checked_sub(dimension.lower)?).ok()?;
        let length = usize::try_from(dimension.length).ok()?;
        (within < length).then_some(offset * length + within)
    })
}
