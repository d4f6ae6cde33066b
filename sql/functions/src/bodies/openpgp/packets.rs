//! The headers and lengths of OpenPGP packets (RFC 4880, section 4.2).

use std::borrow::Cow;

/// A long body is written in parts of 2 to this power bytes. PostgreSQL refuses a part above 16 MiB.
const PART_POWER: u8 = 16;

pub(super) fn write(out: &mut Vec<u8>, tag: u8, mut body: &[u8]) {
    out.push(0xC0 | tag);
    while let Some((part, rest)) = body.split_at_checked(1 << PART_POWER) {
        limits::check();
        out.push(0xE0 | PART_POWER);
        out.extend_from_slice(part);
        body = rest;
    }
    match body.len() {
        length @ ..192 => out.push(length as u8),
        length @ 192..8_384 => out.extend((length as u16 - 192 + 0xC000).to_be_bytes()),
        length @ 8_384.. => {
            out.push(0xFF);
            out.extend((length as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(body);
}

fn take_number(input: &mut &[u8], bytes: usize) -> Option<usize> {
    let digits = input.split_off(..bytes)?;
    Some(digits.iter().fold(0, |number, digit| number << 8 | usize::from(*digit)))
}

/// Takes one packet from `input`, and returns its tag and body. Returns `None` if it is malformed.
pub(super) fn read<'a>(input: &mut &'a [u8]) -> Option<(u8, Cow<'a, [u8]>)> {
    let header = *input.split_off_first()?;
    match header >> 6 {
        // The old format, where the header gives the size of the length.
        0b10 => {
            let length = match header & 3 {
                3 => input.len(),
                power => take_number(input, 1 << power)?,
            };
            Some((header >> 2 & 0x0F, Cow::Borrowed(input.split_off(..length)?)))
        }
        0b11 => read_parts(input).map(|body| (header & 0x3F, body)),
        _ => None,
    }
}

fn read_parts<'a>(input: &mut &'a [u8]) -> Option<Cow<'a, [u8]>> {
    let mut body = Vec::new();
    loop {
        limits::check();
        let length = match take_number(input, 1)? {
            length @ ..192 => length,
            high @ 192..224 => ((high - 192) << 8) + take_number(input, 1)? + 192,
            power @ 224..255 => {
                body.extend_from_slice(input.split_off(..1_usize << (power - 224))?);
                continue;
            }
            255.. => take_number(input, 4)?,
        };
        let last = input.split_off(..length)?;
        if body.is_empty() {
            return Some(Cow::Borrowed(last));
        }
        body.extend_from_slice(last);
        return Some(Cow::Owned(body));
    }
}
