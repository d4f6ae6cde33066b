//! Replaces the OIDs in a descriptor when a database is copied.
//!
//! Descriptors hold OIDs in many fields. To miss none of them, this module serializes the
//! descriptor, and replaces each `u32` that it writes unless the field is in `NON_OID_FIELDS`.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;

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
    let mut writer = Writer { out: Vec::new(), new, in_non_oid_field: false, seen: Vec::new() };
    descriptor.serialize(&mut writer).expect("descriptors always serialize");
    postcard::from_bytes(&writer.out).expect("written as postcard writes it")
}

/// Returns every OID that occurs in the descriptor: its own, the OIDs of its parts (such as
/// indexes), and the OIDs of the objects that it refers to.
pub fn oids_in(descriptor: &Descriptor) -> BTreeSet<Oid> {
    let (new, out, seen) = (&HashMap::new(), Vec::with_capacity(2_048), Vec::with_capacity(128));
    let mut writer = Writer { out, new, in_non_oid_field: false, seen };
    descriptor.serialize(&mut writer).expect("descriptors always serialize");
    writer.seen.into_iter().collect()
}

/// A serializer that writes the same bytes as `postcard`, except that it replaces OIDs according to
/// the map `new`.
struct Writer<'a> {
    out: Vec<u8>,
    new: &'a HashMap<Oid, Oid>,
    in_non_oid_field: bool,
    seen: Vec<Oid>,
}

impl Writer<'_> {
    /// Writes a variable-length integer: seven bits per byte, least significant first.
    fn varint(&mut self, mut value: u128) {
        while value > 0x7F {
            self.out.push((value & 0x7F) as u8 | 0x80);
            value >>= 7;
        }
        self.out.push(value as u8);
    }

    /// Writes a signed integer in zigzag encoding, in which small magnitudes take few bytes.
    fn zigzag(&mut self, value: i128) {
        self.varint(((value << 1) ^ (value >> 127)) as u128);
    }

    fn length(&mut self, length: Option<usize>) -> Result<(), Error> {
        self.varint(length.ok_or(Error::SeqLengthUnknown)? as u128);
        Ok(())
    }
}

type Error = postcard::SerializerError<Infallible, Infallible>;
type Done = Result<(), Error>;

impl<'a, 'b> ser::Serializer for &'a mut Writer<'b> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = &'a mut Writer<'b>;
    type SerializeTuple = &'a mut Writer<'b>;
    type SerializeTupleStruct = &'a mut Writer<'b>;
    type SerializeTupleVariant = &'a mut Writer<'b>;
    type SerializeMap = &'a mut Writer<'b>;
    type SerializeStruct = &'a mut Writer<'b>;
    type SerializeStructVariant = &'a mut Writer<'b>;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_u32(self, value: u32) -> Done {
        self.seen.extend((!self.in_non_oid_field).then_some(value));
        let new = self.new.get(&value).filter(|_| !self.in_non_oid_field);
        self.varint(new.copied().unwrap_or(value).into());
        Ok(())
    }

    fn serialize_bool(self, value: bool) -> Done {
        self.serialize_u8(value.into())
    }

    fn serialize_u8(self, value: u8) -> Done {
        self.out.push(value);
        Ok(())
    }

    fn serialize_i8(self, value: i8) -> Done {
        self.out.extend(value.to_le_bytes());
        Ok(())
    }

    fn serialize_u16(self, value: u16) -> Done {
        self.varint(value.into());
        Ok(())
    }

    fn serialize_u64(self, value: u64) -> Done {
        self.varint(value.into());
        Ok(())
    }

    fn serialize_i16(self, value: i16) -> Done {
        self.zigzag(value.into());
        Ok(())
    }

    fn serialize_i32(self, value: i32) -> Done {
        self.zigzag(value.into());
        Ok(())
    }

    fn serialize_i64(self, value: i64) -> Done {
        self.zigzag(value.into());
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> Done {
        self.out.extend(value.to_le_bytes());
        Ok(())
    }

    fn serialize_f64(self, value: f64) -> Done {
        self.out.extend(value.to_le_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> Done {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Done {
        // A column refers to a user-defined collation by a string that contains its OID, so such
        // strings are renumbered too.
        let collation = functions::collations::user_oid(value);
        self.seen.extend(collation);
        let new =
            collation.and_then(|old| functions::collations::stored_name(*self.new.get(&old)?));
        self.serialize_bytes(new.as_deref().unwrap_or(value).as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.length(Some(value.len()))?;
        self.out.extend(value);
        Ok(())
    }

    fn serialize_none(self) -> Done {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.out.push(1);
        value.serialize(self)
    }

    fn serialize_unit(self) -> Done {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Done {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, index: u32, _: &'static str) -> Done {
        self.varint(index.into());
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        value: &T,
    ) -> Done {
        self.varint(index.into());
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        self.varint(index.into());
        Ok(self)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        index: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        self.varint(index.into());
        Ok(self)
    }
}

impl ser::SerializeSeq for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeTuple for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeTupleStruct for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeTupleVariant for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeMap for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        value.serialize(&mut **self)
    }

    fn end(self) -> Done {
        Ok(())
    }
}

impl ser::SerializeStruct for &mut Writer<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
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

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Done {
        ser::SerializeStruct::serialize_field(self, name, value)
    }

    fn end(self) -> Done {
        Ok(())
    }
}
