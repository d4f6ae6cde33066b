//! The field names of anonymous records, as in `SELECT row_to_json(s) FROM (SELECT 1 AS a) s`.
//!
//! Such a row has type `record`. As in PostgreSQL, its type modifier is the number of a registered
//! *shape*, which holds the field names. Where only an OID can be passed, the OID is
//! [`FIRST_RECORD_SHAPE`] plus that number. Such an OID never leaves the process.
//!
//! Plans and values carry only the number, so they cannot keep a shape alive. Instead, a shape
//! stays registered until all sessions and jobs that registered it have ended. Numbers are issued
//! in rotation, so a number is not reused soon.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use limits::shared::RwLock;
use types::oid::{FIRST_RECORD_SHAPE, RECORD};
use types::{Oid, SqlType};

use crate::static_tables::StaticTable;

/// The highest number that an anonymous record's shape can have. The shape's OID is
/// `FIRST_RECORD_SHAPE` plus that number, and must fit in 32 bits.
const LAST_NUMBER: i32 = MIXED_NAMES - 1;
/// The modifier of a type whose records differ in their field names. It has no shape.
const MIXED_NAMES: i32 = (Oid::MAX - FIRST_RECORD_SHAPE) as i32;

/// The *shape* of an anonymous record: its field names and, if they are known, its field types.
type Shape = Arc<(Arc<[String]>, Option<Vec<SqlType>>)>;

/// The table of registered record shapes (the field names and types of anonymous records). It holds
/// only weak references, so it does not keep a registration alive.
#[derive(Default)]
struct Shapes {
    numbers: HashMap<Shape, (i32, Weak<Registration>)>,
    by_number: HashMap<i32, Shape>,
    next_number: i32,
}

static SHAPES: StaticTable<RwLock<Shapes>> = StaticTable::new(RwLock::default);

/// Keeps the field names of an anonymous record type registered in [`SHAPES`]. Dropping a
/// registration takes the write lock of `SHAPES`, so it must not be dropped while that lock is
/// held.
struct Registration {
    number: i32,
    shape: Shape,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut shapes = SHAPES.write();
        shapes.by_number.remove(&self.number);
        // Remove the shape's entry only if it still has this registration's number. Another session
        // may have registered the same shape under a new number while this thread waited for the
        // lock.
        if shapes.numbers.get(&self.shape).is_some_and(|(number, _)| *number == self.number) {
            shapes.numbers.remove(&self.shape);
        }
        let used = shapes.by_number.len();
        if used < shapes.by_number.capacity() / 4 {
            shapes.by_number.shrink_to(2 * used);
            shapes.numbers.shrink_to(2 * used);
        }
    }
}

impl Shapes {
    fn find(&self, shape: &Shape) -> Option<Arc<Registration>> {
        self.numbers.get(shape)?.1.upgrade()
    }

    fn register(&mut self, shape: Shape) -> Arc<Registration> {
        if let Some(known) = self.find(&shape) {
            return known;
        }
        // This loop always finds a free number, because memory would run out long before all
        // numbers are in use.
        let number = loop {
            let number = self.next_number;
            self.next_number = if number == LAST_NUMBER { 0 } else { number + 1 };
            if !self.by_number.contains_key(&number) {
                break number;
            }
        };
        let registration = Arc::new(Registration { number, shape: Arc::clone(&shape) });
        self.by_number.insert(number, Arc::clone(&shape));
        self.numbers.insert(shape, (number, Arc::downgrade(&registration)));
        registration
    }
}

/// The type of rows whose fields have these names.
pub fn row_type(names: Vec<String>) -> SqlType {
    intern(Arc::new((names.into(), None)))
}

/// Whether the registry holds the entry that [`row_type`] makes for these field names.
pub fn is_registered(names: Vec<String>) -> bool {
    SHAPES.read().numbers.contains_key(&Arc::new((names.into(), None)))
}

/// The type of rows whose fields have these names and types.
pub fn typed_row(fields: impl IntoIterator<Item = (String, SqlType)>) -> SqlType {
    let (names, types): (Vec<String>, Vec<SqlType>) = fields.into_iter().unzip();
    intern(Arc::new((names.into(), Some(types))))
}

/// The field names and types of an anonymous record type that [`typed_row`] returned.
pub fn fields(ty: SqlType) -> Option<Vec<(String, SqlType)>> {
    let shape = shape_of(identifier(ty))?;
    let types = shape.1.clone()?;
    Some(shape.0.iter().cloned().zip(types).collect())
}

fn intern(shape: Shape) -> SqlType {
    let known = SHAPES.read().find(&shape);
    let registration = known.unwrap_or_else(|| SHAPES.write().register(shape));
    let number = registration.number;
    limits::retain(registration);
    SqlType::with_modifier(RECORD, number)
}

fn shape_of(type_oid: Oid) -> Option<Shape> {
    let number = type_oid.checked_sub(FIRST_RECORD_SHAPE)? as i32;
    SHAPES.read().by_number.get(&number).cloned()
}

/// Returns an OID that identifies the type. For an anonymous record whose field names are
/// registered, this is a special OID from which the names can be looked up. Otherwise it is the
/// type's own OID.
pub fn identifier(ty: SqlType) -> Oid {
    match ty.modifier {
        0.. if ty.oid == RECORD => FIRST_RECORD_SHAPE + ty.modifier as Oid,
        _ => ty.oid,
    }
}

/// The field names of an anonymous record type, given the OID that [`identifier`] returned for it.
pub fn names(type_oid: Oid) -> Option<Arc<[String]>> {
    shape_of(type_oid).map(|shape| Arc::clone(&shape.0))
}

/// The modifier of the common type of records that differ in their field names. Each is given by its
/// [`identifier`]. It is -1 if neither is known to have other names than `f1`, `f2` and so on.
pub fn mixed_names(one: Oid, other: Oid) -> i32 {
    let are_numbered =
        |names: Arc<[String]>| names.iter().zip(1..).all(|(name, at)| *name == format!("f{at}"));
    let is_unnamed = |ty: Oid| !has_mixed_names(ty) && names(ty).is_none_or(are_numbered);
    if is_unnamed(one) && is_unnamed(other) { -1 } else { MIXED_NAMES }
}

/// Whether an [`identifier`] stands for records whose names [`mixed_names`] has lost.
pub fn has_mixed_names(type_oid: Oid) -> bool {
    type_oid == FIRST_RECORD_SHAPE + MIXED_NAMES as Oid
}

/// The element type of an array of records that have these two [`identifier`]s.
pub fn common_identifier(one: Oid, other: Oid) -> Oid {
    if one == other || !has_mixed_names(other) && names(one) == names(other) {
        return one;
    }
    identifier(SqlType::with_modifier(RECORD, mixed_names(one, other)))
}

/// The type that [`identifier`] has encoded.
pub fn identified(type_oid: Oid) -> SqlType {
    match type_oid.checked_sub(FIRST_RECORD_SHAPE) {
        Some(number) => SqlType::with_modifier(RECORD, number as i32),
        None => SqlType::new(type_oid),
    }
}
