//! The messages of the `pgoutput` plugin, protocol version 1.

use std::borrow::Cow;

use crate::reader::{Decoded, Reader};
use crate::{DecodeError, Lsn};

const TRUNCATE_CASCADE: u8 = 1;
const TRUNCATE_RESTART_IDENTITY: u8 = 2;

/// Converts a name to the receiver's encoding.
type Names<'f> = &'f dyn Fn(&str) -> Cow<'_, [u8]>;

/// A column's value in a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    /// A TOASTed value that an update did not change.
    Unchanged,
    Text(&'a [u8]),
    Binary(&'a [u8]),
}

/// One value for each column of the [`Relation`].
pub type Tuple<'a> = Vec<Value<'a>>;

/// What identifies the row that was updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OldRow<'a> {
    /// The columns outside the replica identity are null.
    Key(Tuple<'a>),
    /// The table has `REPLICA IDENTITY FULL`.
    Full(Tuple<'a>),
}

/// The discriminants are the codes of `pg_class.relreplident`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ReplicaIdentity {
    Default = b'd',
    Nothing = b'n',
    Full = b'f',
    Index = b'i',
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// Whether the column is part of the replica identity.
    pub is_key: bool,
    pub type_oid: u32,
    pub type_modifier: i32,
}

/// A table's definition. It precedes the table's first change, and the first after it is altered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relation {
    pub oid: u32,
    /// Empty for `pg_catalog`.
    pub schema: String,
    pub name: String,
    pub identity: ReplicaIdentity,
    pub columns: Vec<Column>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// `commit_lsn` equals that of the transaction's `Commit`.
    Begin {
        commit_lsn: Lsn,
        committed_at: i64,
        xid: u32,
    },
    /// A subscriber resumes from `end_lsn`.
    Commit {
        commit_lsn: Lsn,
        end_lsn: Lsn,
        committed_at: i64,
    },
    /// The transaction was itself replicated, from `name`.
    Origin {
        commit_lsn: Lsn,
        name: &'a str,
    },
    Relation(Relation),
    /// A user-defined type that the next `Relation` uses.
    Type {
        oid: u32,
        schema: &'a str,
        name: &'a str,
    },
    Insert {
        relation: u32,
        new: Tuple<'a>,
    },
    /// Without `old`, the replica identity is unchanged.
    Update {
        relation: u32,
        old: Option<OldRow<'a>>,
        new: Tuple<'a>,
    },
    Delete {
        relation: u32,
        old: OldRow<'a>,
    },
    Truncate {
        relations: Vec<u32>,
        cascade: bool,
        restart_identity: bool,
    },
    /// Written by `pg_logical_emit_message`.
    Logical {
        is_transactional: bool,
        lsn: Lsn,
        prefix: &'a str,
        content: &'a [u8],
    },
}

impl<'a> Message<'a> {
    /// Appends the message to `out`. Names must not contain a zero byte.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(out, &|name| name.as_bytes().into());
    }

    /// Like [`Message::encode`], for a receiver whose encoding need not be UTF-8.
    pub fn encode_with(&self, out: &mut Vec<u8>, names: Names<'_>) {
        match self {
            Message::Begin { commit_lsn, committed_at, xid } => {
                out.push(b'B');
                out.extend(commit_lsn.0.to_be_bytes());
                out.extend(committed_at.to_be_bytes());
                out.extend(xid.to_be_bytes());
            }
            Message::Commit { commit_lsn, end_lsn, committed_at } => {
                out.extend([b'C', 0]);
                out.extend(commit_lsn.0.to_be_bytes());
                out.extend(end_lsn.0.to_be_bytes());
                out.extend(committed_at.to_be_bytes());
            }
            Message::Origin { commit_lsn, name } => {
                out.push(b'O');
                out.extend(commit_lsn.0.to_be_bytes());
                put_name(out, &names(name));
            }
            Message::Relation(relation) => relation.encode_with(out, names),
            Message::Type { oid, schema, name } => {
                put_head(out, b'Y', *oid);
                put_name(out, &names(schema));
                put_name(out, &names(name));
            }
            Message::Insert { relation, new } => {
                put_head(out, b'I', *relation);
                put_tuple(out, b'N', new);
            }
            Message::Update { relation, old, new } => {
                put_head(out, b'U', *relation);
                if let Some(old) = old {
                    old.encode(out);
                }
                put_tuple(out, b'N', new);
            }
            Message::Delete { relation, old } => {
                put_head(out, b'D', *relation);
                old.encode(out);
            }
            Message::Truncate { relations, cascade, restart_identity } => {
                put_head(out, b'T', relations.len() as u32);
                out.push(
                    (u8::from(*cascade) * TRUNCATE_CASCADE)
                        | (u8::from(*restart_identity) * TRUNCATE_RESTART_IDENTITY),
                );
                out.extend(relations.iter().flat_map(|oid| oid.to_be_bytes()));
            }
            Message::Logical { is_transactional, lsn, prefix, content } => {
                out.extend([b'M', u8::from(*is_transactional)]);
                out.extend(lsn.0.to_be_bytes());
                put_name(out, &names(prefix));
                put_counted(out, content);
            }
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Message<'a>, DecodeError> {
        let mut input = Reader(bytes);
        let message = match input.u8()? {
            b'B' => Message::Begin {
                commit_lsn: input.lsn()?,
                committed_at: input.time()?,
                xid: input.u32()?,
            },
            b'C' => {
                expect(&mut input, "commit flags", 0)?;
                Message::Commit {
                    commit_lsn: input.lsn()?,
                    end_lsn: input.lsn()?,
                    committed_at: input.time()?,
                }
            }
            b'O' => Message::Origin { commit_lsn: input.lsn()?, name: input.name()? },
            b'R' => Message::Relation(Relation::decode(&mut input)?),
            b'Y' => Message::Type { oid: input.u32()?, schema: input.name()?, name: input.name()? },
            b'I' => Message::Insert { relation: input.u32()?, new: new_tuple(&mut input)? },
            b'U' => {
                let relation = input.u32()?;
                let has_old = input.0.first() != Some(&b'N');
                let old = has_old.then(|| OldRow::decode(&mut input)).transpose()?;
                Message::Update { relation, old, new: new_tuple(&mut input)? }
            }
            b'D' => Message::Delete { relation: input.u32()?, old: OldRow::decode(&mut input)? },
            b'T' => {
                let (count, flags) = (input.u32()?, input.u8()?);
                Message::Truncate {
                    relations: input.list(count as usize, Reader::u32)?,
                    cascade: flags & TRUNCATE_CASCADE != 0,
                    restart_identity: flags & TRUNCATE_RESTART_IDENTITY != 0,
                }
            }
            b'M' => Message::Logical {
                is_transactional: input.u8()? != 0,
                lsn: input.lsn()?,
                prefix: input.name()?,
                content: input.counted()?,
            },
            byte => return Err(DecodeError::Unexpected { what: "message type", byte }),
        };
        input.finish(message)
    }
}

impl<'a> OldRow<'a> {
    pub fn values(&self) -> &[Value<'a>] {
        match self {
            OldRow::Key(values) | OldRow::Full(values) => values,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            OldRow::Key(values) => put_tuple(out, b'K', values),
            OldRow::Full(values) => put_tuple(out, b'O', values),
        }
    }

    fn decode(input: &mut Reader<'a>) -> Decoded<OldRow<'a>> {
        match input.u8()? {
            b'K' => tuple(input).map(OldRow::Key),
            b'O' => tuple(input).map(OldRow::Full),
            byte => Err(DecodeError::Unexpected { what: "tuple kind", byte }),
        }
    }
}

impl Relation {
    /// Appends the message [`Message::Relation`] to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(out, &|name| name.as_bytes().into());
    }

    fn encode_with(&self, out: &mut Vec<u8>, names: Names<'_>) {
        put_head(out, b'R', self.oid);
        put_name(out, &names(&self.schema));
        put_name(out, &names(&self.name));
        out.push(self.identity as u8);
        out.extend((self.columns.len() as u16).to_be_bytes());
        for column in &self.columns {
            out.push(column.is_key.into());
            put_name(out, &names(&column.name));
            out.extend(column.type_oid.to_be_bytes());
            out.extend(column.type_modifier.to_be_bytes());
        }
    }

    fn decode(input: &mut Reader<'_>) -> Decoded<Relation> {
        let (oid, schema, name) = (input.u32()?, input.name()?.into(), input.name()?.into());
        let identity = match input.u8()? {
            b'd' => ReplicaIdentity::Default,
            b'n' => ReplicaIdentity::Nothing,
            b'f' => ReplicaIdentity::Full,
            b'i' => ReplicaIdentity::Index,
            byte => return Err(DecodeError::Unexpected { what: "replica identity", byte }),
        };
        let count = input.u16()?;
        let columns = input.list(count.into(), |input| {
            Ok(Column {
                is_key: input.u8()? & 1 != 0,
                name: input.name()?.into(),
                type_oid: input.u32()?,
                type_modifier: input.u32()?.cast_signed(),
            })
        })?;
        Ok(Relation { oid, schema, name, identity, columns })
    }
}

fn expect(input: &mut Reader<'_>, what: &'static str, expected: u8) -> Decoded<()> {
    let byte = input.u8()?;
    if byte == expected { Ok(()) } else { Err(DecodeError::Unexpected { what, byte }) }
}

fn new_tuple<'a>(input: &mut Reader<'a>) -> Decoded<Tuple<'a>> {
    expect(input, "tuple kind", b'N')?;
    tuple(input)
}

fn tuple<'a>(input: &mut Reader<'a>) -> Decoded<Tuple<'a>> {
    let count = input.u16()?;
    input.list(count.into(), |input| match input.u8()? {
        b'n' => Ok(Value::Null),
        b'u' => Ok(Value::Unchanged),
        b't' => input.counted().map(Value::Text),
        b'b' => input.counted().map(Value::Binary),
        byte => Err(DecodeError::Unexpected { what: "value kind", byte }),
    })
}

fn put_head(out: &mut Vec<u8>, tag: u8, number: u32) {
    out.push(tag);
    out.extend(number.to_be_bytes());
}

fn put_name(out: &mut Vec<u8>, name: &[u8]) {
    out.extend_from_slice(name);
    out.push(0);
}

fn put_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

fn put_tuple(out: &mut Vec<u8>, kind: u8, values: &[Value<'_>]) {
    out.push(kind);
    out.extend((values.len() as u16).to_be_bytes());
    for value in values {
        match value {
            Value::Null => out.push(b'n'),
            Value::Unchanged => out.push(b'u'),
            Value::Text(bytes) => {
                out.push(b't');
                put_counted(out, bytes);
            }
            Value::Binary(bytes) => {
                out.push(b'b');
                put_counted(out, bytes);
            }
        }
    }
}
