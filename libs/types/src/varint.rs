//! Variable-length integers of the stored formats: seven bits per byte, least significant first.

#[inline]
pub fn put(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Stores `value` in the one byte that was reserved for it at `at`, and moves the bytes after it if
/// the value needs more.
#[inline]
pub fn fill(value: u64, at: usize, out: &mut Vec<u8>) {
    if value < 0x80 {
        out[at] = value as u8;
        return;
    }
    out[at] = value as u8 | 0x80;
    let end = out.len();
    put(value >> 7, out);
    let added = out.len() - end;
    out[at + 1..].rotate_right(added);
}

/// The integer at the start of `bytes`, and the bytes after it. `None` if it is truncated or has
/// more than 64 bits.
#[inline]
pub fn split(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes {
        [byte @ ..0x80, rest @ ..] => Some(((*byte).into(), rest)),
        _ => {
            let (value, length) = read_long(bytes)?;
            Some((value, bytes.get(length..)?))
        }
    }
}

fn read_long(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0;
    for (index, &byte) in bytes.iter().take(10).enumerate() {
        let part = u64::from(byte & 0x7f);
        if index == 9 && part > 1 {
            break;
        }
        value |= part << (7 * index);
        if byte < 0x80 {
            return Some((value, index + 1));
        }
    }
    None
}
