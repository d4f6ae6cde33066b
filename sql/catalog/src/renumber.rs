//! Replaces the OIDs in a descriptor when a database is copied.
//!
//! Descriptors hold OIDs in many fields. To miss none of them, this module serializes the
//! descriptor, and replaces each `u32` that it writes unless the field is in `NON_OID_FIELDS`.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;

use postcard::ser_flavors::ExtendFlavor;
use serde::ser::{self, Serialize};
use types::Oid;

use crate::descriptor::Descriptor;

/// The `u32` fields that are not OIDs: those of a hash partition's bound.
const NON_OID_FIELDS: &[&str] = &["modulus", "remainder"];

/// Returns a copy of the descriptor in which each OID is replaced according to the map `new`. An
/// OID that is not in the map is unchanged.
pub fn renumbered<T: Serialize + serde::de::DeserializeOwned>(
    descriptor: &T,
    new: &HashMap<Oid, Oid>,
) -> T {
    let bytes = Writer::write(descriptor, new).out.finalize().expect("written to memory");
    postcard::from_bytes(&bytes).expect("postcard has written it")
}

/// Returns every OID that occurs in the descriptor: its own, the OIDs of its parts (such as
/// indexes), and the OIDs of the objects that it refers to.
pub fn oids_in(descriptor: &Descriptor) -> BTreeSet<Oid> {
    Writer::write(descriptor, &HashMap::new()).seen.into_iter().collect()
}

/// A serializer that forwards to postcard's, and replaces OIDs according to the map `new`.
struct Writer<'a> {
    out: postcard::Serializer<ExtendFlavor<Vec<u8>>>,
    new: &'a HashMap<Oid, Oid>,
    in_non_oid_field: bool,
    seen: Vec<Oid>,
}

impl<'a> Writer<'a> {
    fn write(descriptor: &impl Serialize, new: &'a HashMap<Oid, Oid>) -> Writer<'a> {
        let out = postcard::Serializer::from_flavor(ExtendFlavor::new(Vec::with_capacity(2_048)));
        let mut writer =
            Writer { out, new, in_non_oid_field: false, seen: Vec::with_capacity(128) };
        descriptor.serialize(&mut writer).expect("descriptors always serialize");
        writer
    }
}

type Error = postcard::SerializerError<Infallible, Infallible>;
type Done = Result<(), Error>;
type Name = &'static str;

/// Forwards values that contain no OID.
macro_rules! forward_values {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($argument: $type),*) -> Done {
            self.out.$method($($argument),*)
        }
    )*};
}

/// Forwards the header of a compound value. Its parts then pass through the `Writer` again.
macro_rules! forward_headers {
    ($($method:ident($($argument:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($argument: $type),*) -> Result<Self, Error> {
            self.out.$method($($argument),*)?;
            Ok(self)
        }
    )*};
}

impl ser::Serializer for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_u32(self, value: u32) -> Done {
        if self.in_non_oid_field {
            return self.out.serialize_u32(value);
        }
        self.seen.push(value);
        self.out.serialize_u32(self.new.get(&value).copied().unwrap_or(value))
    }

    fn serialize_str(self, value: &str) -> Done {
        // A column refers to a user-defined collation by a string that contains its OID, so such
        // strings are renumbered too.
        let collation = functions::collations::user_oid(value);
        self.seen.extend(collation);
        let new =
            collation.and_then(|old| functions::collations::stored_name(*self.new.get(&old)?));
        self.out.serialize_str(new.as_deref().unwrap_or(value))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        // A unit takes no bytes, so this writes only the tag.
        self.out.serialize_some(&())?;
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Done {
        self.out.serialize_newtype_variant(name, index, variant, &())?;
        value.serialize(self)
    }

    forward_values! {
        serialize_bool(value: bool);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u64(value: u64);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_bytes(value: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    forward_headers! {
        serialize_seq(length: Option<usize>);
        serialize_map(length: Option<usize>);
        serialize_tuple(length: usize);
        serialize_tuple_struct(name: Name, length: usize);
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize);
        serialize_struct(name: Name, length: usize);
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize);
    }
}

/// Implements the traits of compound values whose parts have no names.
macro_rules! write_parts {
    ($($trait:ident: $($method:ident),*;)*) => {$(
        impl ser::$trait for &mut Writer<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
                value.serialize(&mut **self)
            })*

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

write_parts! {
    SerializeSeq: serialize_element;
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
    SerializeMap: serialize_key, serialize_value;
}

impl ser::SerializeStruct for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Done {
        self.in_non_oid_field = NON_OID_FIELDS.contains(&name);
        value.serialize(&mut **self)?;
        self.in_non_oid_field = false;
        Ok(())
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeStructVariant for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Done {
        ser::SerializeStruct::serialize_field(self, name, value)
    }

    fn end(self) -> Done {
        Ok(())
    }
}
