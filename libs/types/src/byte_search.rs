//! Finds the next special byte of a text, such as a quote.

const BLOCK_BYTES: usize = 16;

/// The number of bytes before the first special one.
#[inline]
pub(crate) fn plain_length(bytes: &[u8], is_special: impl Fn(u8) -> bool) -> usize {
    // Without an early exit, the compiler tests a block with vector instructions.
    let is_plain = |block: &&[u8; BLOCK_BYTES]| {
        block.iter().fold(0_u8, |found, byte| found | u8::from(is_special(*byte))) == 0
    };
    let passed =
        BLOCK_BYTES * bytes.as_chunks::<BLOCK_BYTES>().0.iter().take_while(is_plain).count();
    passed + bytes[passed..].iter().take_while(|byte| !is_special(**byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_special_byte_is_found_at_any_position() {
        for length in 0..50 {
            for first in 0..=length {
                let bytes: Vec<u8> = (0..length).map(|at| u8::from(at >= first)).collect();
                assert_eq!(plain_length(&bytes, |byte| byte == 1), first);
            }
        }
    }
}
