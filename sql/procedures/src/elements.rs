//! Assignment to a part of a variable: a field, an element or slice of an array, or a path in a `jsonb`.

use std::sync::Arc;

use types::{Array, ArrayDimension, Datum, Oid, SqlResult, SqlType, oid, sqlstate};

use crate::interpreter::{Interpreter, error};
use crate::tree::Part;

/// 2202E.
const SUBSCRIPT_ERROR: &str = "2202E";
/// PostgreSQL's limit of an array's elements.
const MAXIMUM_ELEMENTS: i64 = 134_217_727;
const MAXIMUM_DIMENSIONS: usize = 6;

type Typed = (Datum, SqlType);

/// The array with one element set; NULLs fill the gap to an element beyond the ends.
fn with_element(
    array: Option<&Array>,
    element: Oid,
    subscripts: &[i32],
    value: Datum,
) -> SqlResult<Array> {
    let Some(array) = array.filter(|array| !array.elements.is_empty()) else {
        let dimensions =
            subscripts.iter().map(|lower| ArrayDimension { length: 1, lower: *lower }).collect();
        return Ok(Array { element, dimensions, elements: vec![value] });
    };
    if array.dimensions.len() != subscripts.len() {
        return Err(error(SUBSCRIPT_ERROR, "wrong number of array subscripts"));
    }
    let mut changed = array.clone();
    if let ([dimension], [subscript]) = (changed.dimensions.as_mut_slice(), subscripts) {
        let place = i64::from(*subscript) - i64::from(dimension.lower);
        let length = i64::from(dimension.length);
        let grown = length.max(place + 1) - place.min(0);
        if grown > MAXIMUM_ELEMENTS {
            return Err(error(
                "54000",
                format!("array size exceeds the maximum allowed ({MAXIMUM_ELEMENTS})"),
            ));
        }
        limits::reserve(usize::try_from(grown - length).unwrap_or(0) * size_of::<Datum>());
        if place < 0 {
            let missing = usize::try_from(-place).unwrap_or(0);
            changed.elements.splice(0..0, std::iter::repeat_n(Datum::Null, missing));
            dimension.lower = *subscript;
        }
        let grown = usize::try_from(grown).unwrap_or(0);
        changed.elements.resize(grown, Datum::Null);
        dimension.length = i32::try_from(grown).unwrap_or(i32::MAX);
        let place = usize::try_from(place.max(0)).unwrap_or(0);
        changed.elements[place] = value;
        return Ok(changed);
    }
    let place = offset(array, subscripts)
        .ok_or_else(|| error(SUBSCRIPT_ERROR, "array subscript out of range"))?;
    changed.elements[place] = value;
    Ok(changed)
}

impl Interpreter<'_> {
    /// `old`, which has type `ty`, with the part at the end of `parts` replaced.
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
        let array = if let Datum::Array(array) = old { Some(&**array) } else { None };
        let before =
            array.and_then(|array| array.elements.get(offset(array, &subscripts)?).cloned());
        let element_type = SqlType::with_modifier(element, ty.modifier);
        let value = self.replaced(&before.unwrap_or_default(), element_type, rest, new)?;
        Ok(Datum::Array(Arc::new(with_element(array, element, &subscripts, value)?)))
    }

    fn subscript(&self, text: Option<&String>) -> SqlResult<Option<i32>> {
        let Some(text) = text else { return Ok(None) };
        match self.evaluate_as(text, SqlType::new(oid::INT4))? {
            Datum::Int4(subscript) => Ok(Some(subscript)),
            _ => Err(error("22004", "array subscript in assignment must not be null")),
        }
    }
}

/// The position of an element, if it is within the array's bounds.
fn offset(array: &Array, subscripts: &[i32]) -> Option<usize> {
    array.dimensions.iter().zip(subscripts).try_fold(0, |offset, (dimension, subscript)| {
        let within = usize::try_from(subscript.checked_sub(dimension.lower)?).ok()?;
        let length = usize::try_from(dimension.length).ok()?;
        (within < length).then_some(offset * length + within)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(array: &Array) -> (i32, Vec<Option<i32>>) {
        let value = |datum: &Datum| match datum {
            Datum::Int4(value) => Some(*value),
            _ => None,
        };
        (array.dimensions[0].lower, array.elements.iter().map(value).collect())
    }

    #[test]
    fn an_array_grows_at_both_ends() {
        let first = with_element(None, oid::INT4, &[3], Datum::Int4(30)).expect("made");
        assert_eq!(numbers(&first), (3, vec![Some(30)]));
        let later = with_element(Some(&first), oid::INT4, &[5], Datum::Int4(50)).expect("grown");
        assert_eq!(numbers(&later), (3, vec![Some(30), None, Some(50)]));
        let before = with_element(Some(&later), oid::INT4, &[1], Datum::Int4(10)).expect("grown");
        assert_eq!(numbers(&before), (1, vec![Some(10), None, Some(30), None, Some(50)]));
        let far = with_element(Some(&first), oid::INT4, &[i32::MAX], Datum::Null);
        assert_eq!(far.expect_err("too large").sqlstate(), "54000");
    }

    #[test]
    fn elements_of_several_dimensions_stay_within_bounds() {
        let dimensions = vec![ArrayDimension { length: 2, lower: 1 }; 2];
        let elements = (1..=4).map(Datum::Int4).collect();
        let square = Array { element: oid::INT4, dimensions, elements };
        let set = with_element(Some(&square), oid::INT4, &[2, 1], Datum::Int4(9)).expect("set");
        assert_eq!(numbers(&set).1, [Some(1), Some(2), Some(9), Some(4)]);
        for wrong in [&[3, 1][..], &[1], &[0, 1]] {
            let refused = with_element(Some(&square), oid::INT4, wrong, Datum::Null);
            assert_eq!(refused.expect_err("out of range").sqlstate(), "2202E");
        }
    }
}
