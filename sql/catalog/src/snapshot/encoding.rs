//! How a descriptor is stored: the key of its row, the keys for its names, and the encoding of its
//! value.

use bytes::Bytes;
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, PRIMARY_INDEX, prefix};
use types::{Oid, oid};

use super::type_numbers;
use crate::descriptor::Descriptor;

/// The version byte before each stored descriptor.
const DESCRIPTOR_VERSION: u8 = 1;

/// A stored descriptor may lack trailing fields. Before it is decoded, this many zero bytes are
/// appended, so that the missing fields decode as their defaults. The number must be large enough
/// to encode the defaults of all fields that were ever added to a descriptor.
const ADDED_BYTES: usize = 64;

impl Descriptor {
    /// The keys under which this descriptor's names are stored in the system table of names. Two
    /// transactions that create objects of the same name write the same key, and so conflict.
    pub fn name_keys(&self) -> Vec<Bytes> {
        let key = name_key;
        match self {
            Descriptor::Database(database) => vec![key(b'd', 0, &database.name)],
            Descriptor::Schema(schema) => vec![key(b'n', 0, &schema.name)],
            Descriptor::Collation(collation) => vec![key(b'l', collation.schema, &collation.name)],
            Descriptor::TextSearch(object) => vec![key(
                b'x',
                object.schema,
                &format!("{}\0{}", object.name, object.class() as Oid),
            )],
            Descriptor::Publication(publication) => vec![key(b'u', 0, &publication.name)],
            Descriptor::PublicationMember(member) => {
                vec![key(b'm', member.publication, &member.object.to_string())]
            }
            Descriptor::Subscription(subscription) => vec![key(b'S', 0, &subscription.name)],
            Descriptor::Role(role) => vec![key(b'a', 0, &role.name)],
            Descriptor::Type(user_type) => vec![key(b't', user_type.schema, &user_type.name)],
            Descriptor::Extension(extension) => vec![key(b'e', 0, &extension.name)],
            Descriptor::Statistics(statistics) => {
                vec![key(b's', statistics.schema, &statistics.name)]
            }
            Descriptor::Operator(operator) => {
                let name = format!(
                    "{}\0{}\0{}",
                    operator.name,
                    oid::to_stored(operator.left),
                    oid::to_stored(operator.right)
                );
                vec![key(b'o', operator.schema, &name)]
            }
            Descriptor::Cast(cast) => vec![key(
                b'c',
                oid::to_stored(cast.source),
                &oid::to_stored(cast.target).to_string(),
            )],
            // Build the name key from the table's OID alone, so that a table can have at most one
            // row security descriptor.
            Descriptor::RowSecurity(security) => vec![key(b'p', security.table, "")],
            Descriptor::Routine(routine) => {
                let mut name = routine.name.clone();
                for ty in routine.input_types().into_iter().map(oid::to_stored) {
                    name.push_str(&format!("\0{ty}"));
                }
                vec![key(b'f', routine.schema, &name)]
            }
            Descriptor::Relation(relation) => {
                let mut keys = vec![key(b'r', relation.schema, &relation.name)];
                keys.extend(
                    relation.indexes.iter().map(|index| key(b'r', relation.schema, &index.name)),
                );
                keys
            }
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![DESCRIPTOR_VERSION];
        let serialize = |descriptor: &Descriptor| {
            postcard::to_vec(descriptor).expect("descriptors always serialize")
        };
        let encoded = serialize(self);
        bytes.extend(type_numbers::swapped(self, &encoded).as_ref().map_or(encoded, serialize));
        Bytes::from(bytes)
    }

    /// Decodes a stored descriptor. Returns `None` if this binary does not understand all of its
    /// bytes. Missing trailing fields are decoded as if their bytes were zero.
    pub fn decode(bytes: &[u8]) -> Option<Descriptor> {
        let (descriptor, extra) = Descriptor::decode_prefix(bytes)?;
        extra.iter().all(|byte| *byte == 0).then_some(descriptor)
    }

    /// Decodes the fields that this binary knows. Also returns any trailing bytes, which hold
    /// fields that a newer binary has appended.
    pub fn decode_prefix(bytes: &[u8]) -> Option<(Descriptor, &[u8])> {
        let body = bytes.strip_prefix(&[DESCRIPTOR_VERSION])?;
        let (descriptor, extra): (Descriptor, &[u8]) = match postcard::take_from_bytes(body) {
            Err(postcard::DeserializerError::Decode(postcard::DecodeError::Pop(_))) => {
                let mut longer = body.to_vec();
                longer.resize(body.len() + ADDED_BYTES, 0);
                (postcard::from_bytes(&longer).ok()?, &[])
            }
            read => read.ok()?,
        };
        Some((type_numbers::swapped(&descriptor, body).unwrap_or(descriptor), extra))
    }
}

pub(super) fn name_key(kind: u8, parent: Oid, name: &str) -> Bytes {
    let prefix = prefix(NAME_TABLE, PRIMARY_INDEX);
    [&prefix[..], &[kind], &parent.to_be_bytes(), name.as_bytes()].concat().into()
}

/// The key on which two transactions conflict if both add the object to an extension. Nothing is
/// stored under it, because the extension's descriptor lists the members.
pub fn membership_key(member: Oid) -> Bytes {
    name_key(b'E', member, "")
}

/// Returns the storage key of a descriptor. Use it only for objects that all databases share, such
/// as roles, and for objects of the database `postgres`. See [`crate::databases`].
pub fn descriptor_key(oid: Oid) -> Bytes {
    let number = (u64::from(oid) ^ (1 << 63)).to_be_bytes();
    let prefix = prefix(DESCRIPTOR_TABLE, PRIMARY_INDEX);
    [&prefix[..], &[crate::databases::OF_CLUSTER], &number].concat().into()
}
