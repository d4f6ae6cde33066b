//! The form of `numeric` values in rows and inside `jsonb`.
//!
//! A tag byte comes first. `SMALL` is followed by the scale as a variable-length integer and a
//! little-endian mantissa of up to 128 bits, and `LARGE` by PostgreSQL's binary form.

use super::{MAX_SCALE, Numeric};
use crate::varint;

const SMALL: u8 = 0;
const LARGE: u8 = 1;

impl Numeric {
    /// Appends the stored form.
    pub fn write_stored(&self, out: &mut Vec<u8>) {
        let Some((mantissa, scale)) = self.as_parts() else {
            out.push(LARGE);
            return self.to_wire(out);
        };
        out.push(SMALL);
        varint::put(scale.into(), out);
        // Keep the significant bits and one sign bit. Zero has no bytes.
        let magnitude = if mantissa < 0 { !mantissa } else { mantissa };
        let bits = 128 - magnitude.leading_zeros() + u32::from(mantissa != 0);
        out.extend_from_slice(&mantissa.to_le_bytes()[..bits.div_ceil(8) as usize]);
    }

    /// Reads the stored form, which must take up all of `bytes`. `None` if it is damaged.
    #[inline]
    pub fn from_stored(bytes: &[u8]) -> Option<Numeric> {
        let (scale, mantissa) = match bytes.split_first()? {
            (&SMALL, rest) => varint::split(rest)?,
            (&LARGE, rest) => return Numeric::from_wire(rest).ok(),
            _ => return None,
        };
        let scale = u16::try_from(scale).ok().filter(|&scale| i32::from(scale) <= MAX_SCALE)?;
        let sign = -i64::from(mantissa.last().is_some_and(|&byte| byte >= 0x80));
        let bytes = mantissa.iter().rev();
        match mantissa.len() {
            0..=8 => {
                let mantissa = bytes.fold(sign, |high, &byte| high << 8 | i64::from(byte));
                Some(Numeric::from_short(mantissa, scale))
            }
            9..=16 => {
                let append = |high: i128, &byte: &u8| high << 8 | i128::from(byte);
                Some(Numeric::from_parts(bytes.fold(sign.into(), append), scale))
            }
            _ => None,
        }
    }

    /// Whether [`Numeric::from_stored`] accepts `bytes`.
    #[inline]
    pub(crate) fn is_stored_form(bytes: &[u8]) -> bool {
        match bytes {
            [SMALL, ..0x80, mantissa @ ..] => mantissa.len() <= 16,
            _ => Numeric::from_stored(bytes).is_some(),
        }
    }
}
