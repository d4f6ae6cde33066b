//! Encodes backend messages in the client's encoding.

pub mod values;

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use coordination::notifications::Notification;
use pgwire::messages::Message;
use pgwire::messages::response::ReadyForQuery;
use planner::plan::OutputColumn;
use types::charset::Charset;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::wire::values::ValueCodec;

pub use pgwire::messages::response::TransactionStatus;

/// The wire format of one column or parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Format {
    #[default]
    Text,
    Binary,
}

impl Format {
    pub fn from_code(code: i16) -> SqlResult<Format> {
        match code {
            0 => Ok(Format::Text),
            1 => Ok(Format::Binary),
            other => Err(SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("invalid format code: {other}"),
            )),
        }
    }
}

/// Expands a client's format codes to `count` formats. No codes means text, and a single code
/// applies to all.
pub fn expand_formats(codes: &[i16], count: usize, what: &str) -> SqlResult<Vec<Format>> {
    match codes {
        [] => Ok(vec![Format::Text; count]),
        [one] => Ok(vec![Format::from_code(*one)?; count]),
        many if many.len() == count => many.iter().map(|code| Format::from_code(*code)).collect(),
        many => Err(SqlError::new(
            sqlstate::PROTOCOL_VIOLATION,
            format!("bind message has {} {what} formats but {count} {what}s", many.len()),
        )),
    }
}

/// Appends a pgwire message. Callers check lengths beforehand, so encoding is not expected to fail.
pub fn put(output: &mut BytesMut, message: &impl Message) {
    let before = output.len();
    if message.encode(output).is_err() {
        // The message is too long to encode. Remove what was written of it, so that no partial
        // message reaches the client.
        output.truncate(before);
    }
}

/// Appends a message. On an error nothing is appended.
pub fn message(
    output: &mut BytesMut,
    kind: u8,
    body: impl FnOnce(&mut BytesMut) -> SqlResult<()>,
) -> SqlResult<()> {
    let start = output.len();
    output.put_u8(kind);
    output.put_i32(0);
    let too_large = |_| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "row is too large to send");
    match body(output).and_then(|()| i32::try_from(output.len() - start - 1).map_err(too_large)) {
        Ok(length) => {
            output[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            output.truncate(start);
            Err(error)
        }
    }
}

/// Appends a message that consists of `head` followed by C strings. Characters that the client
/// encoding lacks are replaced.
fn strings(
    output: &mut BytesMut,
    kind: u8,
    head: &[u8],
    texts: &[impl AsRef<str>],
    charset: Charset,
) {
    // Ignore the result: `message` fails only for a message above 2 GiB.
    let _ = message(output, kind, |output| {
        output.put_slice(head);
        for text in texts {
            output.put_slice(&charset.encode_lossy(text.as_ref()));
            output.put_u8(0);
        }
        Ok(())
    });
}

pub fn notification(output: &mut BytesMut, notification: &Notification, charset: Charset) {
    let Notification { process_id, channel, payload } = notification;
    strings(output, b'A', &process_id.to_be_bytes(), &[channel, payload], charset);
}

pub fn parameter_status(output: &mut BytesMut, name: &str, value: &str, charset: Charset) {
    strings(output, b'S', &[], &[name, value], charset);
}

pub fn ready(output: &mut BytesMut, status: TransactionStatus) {
    put(output, &ReadyForQuery::new(status));
}

pub fn command_complete(output: &mut BytesMut, tag: &str) {
    output.put_u8(b'C');
    output.put_i32((4 + tag.len() + 1) as i32);
    output.put_slice(tag.as_bytes());
    output.put_u8(0);
}

/// The size of a type in RowDescription. −1 means variable length.
fn type_size(oid: Oid) -> i16 {
    use types::oid::*;
    match oid {
        BOOL | CHAR => 1,
        INT2 => 2,
        INT4 | OID | FLOAT4 | DATE | REGCLASS | REGTYPE | REGPROC | REGPROCEDURE | REGOPER
        | REGOPERATOR | REGNAMESPACE | REGROLE | REGCOLLATION | XID | CID | LO | VOID => 4,
        INT8 | FLOAT8 | TIME | TIMESTAMP | TIMESTAMPTZ | MONEY | PG_LSN | XID8 => 8,
        TIMETZ => 12,
        INTERVAL | UUID | POINT => 16,
        NAME => 64,
        CSTRING => -2,
        _ => -1,
    }
}

/// The columns as described to clients, with each domain replaced by its base type.
pub fn client_columns(
    columns: &Arc<[OutputColumn]>,
    catalog: &catalog::Catalog,
) -> Arc<[OutputColumn]> {
    if columns.iter().all(|column| column.ty.oid < types::oid::FIRST_USER_OID) {
        return Arc::clone(columns);
    }
    let shown = |column: &OutputColumn| {
        let mut column = column.clone();
        while let Some(user_type) = catalog.user_type(column.ty.oid)
            && let catalog::UserTypeKind::Domain { base, modifier, .. } = &user_type.kind
        {
            column.ty =
                types::SqlType::with_modifier(*base, *modifier).collated(column.ty.collation);
        }
        column
    };
    columns.iter().map(shown).collect()
}

pub fn row_description(
    output: &mut BytesMut,
    columns: &[OutputColumn],
    formats: &[Format],
    charset: Charset,
) -> SqlResult<()> {
    message(output, b'T', |output| {
        output.put_i16(columns.len() as i16);
        for (position, column) in columns.iter().enumerate() {
            output.put_slice(&charset.encode(&column.name)?);
            output.put_u8(0);
            output.put_u32(column.table);
            output.put_i16(column.attribute);
            output.put_u32(column.ty.oid);
            output.put_i16(type_size(column.ty.oid));
            // Send -1 as the type modifier of a record. Its real modifier is an internal id that
            // identifies the record's field names.
            let is_record = matches!(column.ty.oid, types::oid::RECORD | types::oid::RECORD_ARRAY);
            output.put_i32(if is_record { -1 } else { column.ty.modifier });
            output.put_i16(match formats.get(position).copied().unwrap_or_default() {
                Format::Text => 0,
                Format::Binary => 1,
            });
        }
        Ok(())
    })
}

/// Appends one DataRow. On an error nothing is appended.
pub fn data_row(
    output: &mut BytesMut,
    row: &[Datum],
    columns: &[OutputColumn],
    formats: &[Format],
    codec: &mut ValueCodec<'_>,
) -> SqlResult<()> {
    message(output, b'D', |output| tuple(output, row, columns, formats, codec))
}

/// Appends the number of fields and then the fields. This is the body of a DataRow, and also a row
/// of binary COPY.
pub fn tuple(
    output: &mut BytesMut,
    row: &[Datum],
    columns: &[OutputColumn],
    formats: &[Format],
    codec: &mut ValueCodec<'_>,
) -> SqlResult<()> {
    output.put_i16(i16::try_from(columns.len()).unwrap_or(i16::MAX));
    limits::catch(|| {
        for (position, column) in columns.iter().enumerate() {
            let format = formats.get(position).copied().unwrap_or_default();
            codec.write(
                output,
                column.ty.oid,
                format,
                row.get(position).unwrap_or(&Datum::Null),
            )?;
        }
        Ok(())
    })
}

/// The fields of an error, in the order in which PostgreSQL sends them. `text` is the SQL text to
/// which the error's location refers. A field is cut after `longest` bytes.
fn error_fields(error: &SqlError, text: &str, longest: usize) -> Vec<String> {
    let fields = error.fields();
    let cut = |value: &str| match value.len() > longest {
        true => format!("{}...", &value[..value.floor_char_boundary(longest)]),
        false => value.to_owned(),
    };
    let mut out = vec![
        (b'S', fields.severity.as_str().to_owned()),
        (b'V', fields.severity.as_str().to_owned()),
        (b'C', fields.sqlstate.to_string()),
        (b'M', cut(&fields.message)),
    ];
    let mut optional = |code: u8, value: &Option<String>| {
        if let Some(value) = value {
            out.push((code, cut(value)));
        }
    };
    optional(b'D', &fields.detail);
    optional(b'H', &fields.hint);
    let position = fields.location.and_then(|offset| {
        let head = text.get(..offset as usize)?;
        Some((head.chars().count() + 1).to_string())
    });
    optional(b'P', &position);
    optional(b'W', &fields.context);
    optional(b's', &fields.schema);
    optional(b't', &fields.table);
    optional(b'c', &fields.column);
    optional(b'd', &fields.data_type);
    optional(b'n', &fields.constraint);
    optional(b'R', &fields.routine.map(str::to_owned));
    // Replace zero bytes, which would end a field early. Append an empty field, which terminates
    // the list.
    let field = |(code, value): (u8, String)| {
        format!("{}{}", char::from(code), value.replace('\0', "\u{fffd}"))
    };
    out.into_iter().map(field).chain([String::new()]).collect()
}

pub fn error(output: &mut BytesMut, error: &SqlError, text: &str, charset: Charset) {
    /// An error may quote its input. The copies made here are outside any statement's limits.
    const LONGEST_FIELD_BYTES: usize = 8 << 20;
    strings(output, b'E', &[], &error_fields(error, text, LONGEST_FIELD_BYTES), charset);
}

pub fn notice(output: &mut BytesMut, notice: &SqlError, charset: Charset) {
    strings(output, b'N', &[], &error_fields(notice, "", usize::MAX), charset);
}
