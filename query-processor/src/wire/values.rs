//! Values in the text and binary formats of the protocol, in the client's encoding.

use bytes::{Buf, BufMut, BytesMut};
use catalog::{Catalog, UserTypeKind};
use functions::{EvalContext, TypeCatalog, input_output};
use types::charset::Charset;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::wire::Format;

type Conversion<'a> = &'a dyn Fn(&[u8], &mut BytesMut) -> SqlResult<()>;

/// Converts the parameters and results of one statement between datums and their wire formats.
pub struct ValueCodec<'a> {
    context: &'a dyn EvalContext,
    catalog: &'a Catalog,
    charset: Charset,
    scratch: String,
}

impl<'a> ValueCodec<'a> {
    pub fn new(
        context: &'a dyn EvalContext,
        catalog: &'a Catalog,
        charset: Charset,
    ) -> ValueCodec<'a> {
        ValueCodec { context, catalog, charset, scratch: String::new() }
    }

    /// Appends a length-prefixed value. After an error the output is incomplete.
    pub fn write(
        &mut self,
        output: &mut BytesMut,
        ty: Oid,
        format: Format,
        datum: &Datum,
    ) -> SqlResult<()> {
        if datum.is_null() {
            output.put_i32(-1);
            return Ok(());
        }
        with_length(output, |output| match format {
            Format::Text => {
                self.scratch.clear();
                write_text(&mut self.scratch, ty, datum, self.context)?;
                limits::reserve(self.scratch.len());
                output.extend_from_slice(&self.charset.encode(&self.scratch)?);
                Ok(())
            }
            Format::Binary => self.write_binary(output, ty, datum),
        })
    }

    fn write_binary(&self, output: &mut BytesMut, ty: Oid, datum: &Datum) -> SqlResult<()> {
        let sendable = input_output::sendable(self.context, ty, datum)?;
        let (datum, formats) = (sendable.as_ref().unwrap_or(datum), self.context.formats());
        if self.charset.is_identity() {
            return types::io::send(ty, datum, formats, output);
        }
        let mut utf8 = BytesMut::new();
        types::io::send(ty, datum, formats, &mut utf8)?;
        self.transcode(ty, &utf8, output, &|text, output| {
            output.put_slice(&self.charset.encode(&Charset::UTF8.decode(text)?)?);
            Ok(())
        })
    }

    pub fn read(&self, ty: SqlType, format: Format, bytes: &[u8]) -> SqlResult<Datum> {
        match format {
            Format::Text => {
                input_output::input(self.context, ty.oid, &self.charset.decode(bytes)?, ty.modifier)
            }
            Format::Binary if self.charset.is_identity() => {
                input_output::receive(self.context, ty.oid, bytes, ty.modifier)
            }
            Format::Binary => {
                let mut utf8 = BytesMut::new();
                self.transcode(ty.oid, bytes, &mut utf8, &|text, output| {
                    output.put_slice(self.charset.decode(text)?.as_bytes());
                    Ok(())
                })?;
                input_output::receive(self.context, ty.oid, &utf8, ty.modifier)
            }
        }
    }

    /// Copies a value in binary format, and converts the character encoding of any text inside it
    /// with `convert`.
    fn transcode(
        &self,
        ty: Oid,
        mut input: &[u8],
        output: &mut BytesMut,
        convert: Conversion<'_>,
    ) -> SqlResult<()> {
        limits::check();
        let ty = functions::type_catalog::base_type(self.catalog, ty);
        let category = self.catalog.facts(ty).map_or('U', |facts| facts.category);
        // These types are converted as plain text. That includes jsonb and jsonpath, because their
        // leading version byte is ASCII and so is not changed.
        if matches!(category, 'S' | 'E' | 'X')
            || matches!(ty, oid::JSON | oid::JSONB | oid::JSONPATH | oid::REFCURSOR | oid::CSTRING)
        {
            return convert(input, output);
        }
        let input = &mut input;
        if category == 'A' {
            let (dimensions, _has_nulls, element) =
                (copy_word(input, output)?, copy_word(input, output)?, copy_word(input, output)?);
            for _ in 0..2 * u64::from(dimensions) {
                copy_word(input, output)?;
            }
            while !input.is_empty() {
                self.transcode_field(element, input, output, convert)?;
            }
        } else if category == 'C' || ty == oid::RECORD {
            for _ in 0..copy_word(input, output)? {
                let field = copy_word(input, output)?;
                self.transcode_field(field, input, output, convert)?;
            }
        } else if let Some(element) = catalog::user_values::range_element(self.catalog, ty)
            && self
                .catalog
                .user_type(ty)
                .is_some_and(|found| matches!(found.kind, UserTypeKind::Range(_)))
        {
            output.put_u8(input.try_get_u8().map_err(|_| truncated())?);
            while !input.is_empty() {
                self.transcode_field(element, input, output, convert)?;
            }
        } else if ty == oid::HSTORE {
            copy_word(input, output)?;
            while !input.is_empty() {
                self.transcode_field(oid::TEXT, input, output, convert)?;
            }
        }
        output.put_slice(input);
        Ok(())
    }

    fn transcode_field(
        &self,
        ty: Oid,
        input: &mut &[u8],
        output: &mut BytesMut,
        convert: Conversion<'_>,
    ) -> SqlResult<()> {
        let length = input.try_get_i32().map_err(|_| truncated())?;
        let Ok(length) = usize::try_from(length) else {
            output.put_i32(length);
            return Ok(());
        };
        let field = input.split_off(..length).ok_or_else(truncated)?;
        with_length(output, |output| self.transcode(ty, field, output, convert))
    }
}

fn with_length(
    output: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> SqlResult<()>,
) -> SqlResult<()> {
    let start = output.len();
    output.put_i32(0);
    write(output)?;
    let length = (output.len() - start - 4) as i32;
    output[start..start + 4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

fn copy_word(input: &mut &[u8], output: &mut BytesMut) -> SqlResult<u32> {
    let word = input.try_get_u32().map_err(|_| truncated())?;
    output.put_u32(word);
    Ok(word)
}

fn truncated() -> SqlError {
    SqlError::new(sqlstate::INVALID_BINARY_REPRESENTATION, "insufficient data left in message")
}

/// Appends the text form of a value, with a fast path for integers and text.
pub fn write_text(
    out: &mut String,
    type_oid: Oid,
    datum: &Datum,
    environment: &dyn EvalContext,
) -> SqlResult<()> {
    match datum {
        Datum::Int2(value) => out.push_str(itoa::Buffer::new().format(*value)),
        Datum::Int4(value) => out.push_str(itoa::Buffer::new().format(*value)),
        Datum::Int8(value) => out.push_str(itoa::Buffer::new().format(*value)),
        Datum::Text(text) if type_oid != types::oid::CHAR => out.push_str(text),
        _ => input_output::append_output(environment, type_oid, datum, out)?,
    }
    Ok(())
}
