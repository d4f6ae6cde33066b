//! The body of a compressed packet: the number of an algorithm, and the data. Both directions work in
//! steps, so that the statement's limits apply.

use miniz_oxide::deflate::core::CompressorOxide;
use miniz_oxide::deflate::stream::deflate;
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush, MZStatus, StreamResult};
use types::SqlResult;

use super::{corrupt, failure};
use crate::bodies::arguments::check_length;
use crate::context::EvalContext;

const STEP_BYTES: usize = 1 << 15;

fn format(algorithm: u8) -> SqlResult<DataFormat> {
    match algorithm {
        1 => Ok(DataFormat::Raw),
        2 => Ok(DataFormat::Zlib),
        _ => Err(failure("Unsupported compression algorithm")),
    }
}

/// Calls `step` with the next input, whether that is the last, and a buffer, until the stream ends.
fn run(
    mut input: &[u8],
    mut step: impl FnMut(&[u8], bool, &mut [u8]) -> StreamResult,
    mut emit: impl FnMut(&[u8]) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut buffer = vec![0; STEP_BYTES];
    loop {
        limits::check();
        let length = input.len().min(STEP_BYTES);
        let result = step(&input[..length], length == input.len(), &mut buffer);
        input = &input[result.bytes_consumed..];
        emit(&buffer[..result.bytes_written])?;
        match result.status {
            Ok(MZStatus::StreamEnd) => return Ok(()),
            Ok(MZStatus::Ok) if result.bytes_consumed + result.bytes_written > 0 => {}
            _ => return Err(corrupt()),
        }
    }
}

pub(super) fn compress(algorithm: u8, level: u8, data: &[u8]) -> SqlResult<Vec<u8>> {
    let mut state = Box::<CompressorOxide>::default();
    state.set_format_and_level(format(algorithm)?, level);
    let mut body = vec![algorithm];
    run(
        data,
        |input, is_last, buffer| {
            deflate(
                &mut state,
                input,
                buffer,
                if is_last { MZFlush::Finish } else { MZFlush::None },
            )
        },
        |output| {
            body.extend_from_slice(output);
            Ok(())
        },
    )?;
    Ok(body)
}

pub(super) fn decompress(context: &dyn EvalContext, body: &[u8]) -> SqlResult<Vec<u8>> {
    let (algorithm, data) = body.split_first().ok_or_else(corrupt)?;
    if *algorithm == 0 {
        return Ok(data.to_vec());
    }
    let mut state = InflateState::new_boxed(format(*algorithm)?);
    let mut content = Vec::new();
    run(
        data,
        |input, _, buffer| inflate(&mut state, input, buffer, MZFlush::None),
        |output| {
            check_length(context, content.len() + output.len())?;
            if content.capacity() - content.len() < output.len() {
                limits::reserve(content.capacity());
            }
            content.extend_from_slice(output);
            Ok(())
        },
    )?;
    Ok(content)
}
