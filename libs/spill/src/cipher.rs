//! The encryption of a temporary file: AES-256 in counter mode, with a nonce for each page.
//!
//! Each file has its own random key, which exists only in memory. The blocks of a deleted file
//! therefore reveal nothing. There is no authentication: whoever can change an open, unlinked file
//! can also change the memory of its process.
//!
//! `ring` offers counter mode only as a part of GCM, whose tag is discarded here. The `aes` crate
//! is no faster, and by default it uses no AES instructions on ARM.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

const PAGE_BYTES: usize = 4 << 10;

pub struct Cipher(Box<LessSafeKey>);

impl Cipher {
    pub fn random() -> Cipher {
        Cipher::new(rand::random())
    }

    fn new(key: [u8; 32]) -> Cipher {
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("a key of 256 bits");
        Cipher(Box::new(LessSafeKey::new(key)))
    }

    /// Encrypts or decrypts the `bytes` that start at `offset` in the file.
    pub fn apply(&self, bytes: &mut [u8], offset: u64) {
        let (mut page, skipped) = (offset / PAGE_BYTES as u64, offset as usize % PAGE_BYTES);
        let (head, rest) = bytes.split_at_mut(bytes.len().min((PAGE_BYTES - skipped) % PAGE_BYTES));
        if !head.is_empty() {
            let padded = &mut [0; PAGE_BYTES][..skipped + head.len()];
            padded[skipped..].copy_from_slice(head);
            self.apply_to_page(padded, page);
            head.copy_from_slice(&padded[skipped..]);
            page += 1;
        }
        for (part, page) in rest.chunks_mut(PAGE_BYTES).zip(page..) {
            self.apply_to_page(part, page);
        }
    }

    /// `bytes` begin at the start of the page.
    fn apply_to_page(&self, bytes: &mut [u8], page: u64) {
        let mut nonce = [0; NONCE_LEN];
        nonce[..8].copy_from_slice(&page.to_le_bytes());
        let nonce = Nonce::assume_unique_for_key(nonce);
        let sealed = self.0.seal_in_place_separate_tag(nonce, Aad::empty(), bytes);
        assert!(sealed.is_ok(), "a page is far below the cipher's limit");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cipher_gives_the_same_bytes_for_any_offset_and_length() {
        let (cipher, mut whole) = (Cipher::new([0; 32]), vec![0; 5 * PAGE_BYTES]);
        cipher.apply(&mut whole, 0);
        // AES-256-GCM of a zero block, with a zero key and nonce.
        assert_eq!(whole[..16], 0xcea7_403d_4d60_6b6e_074e_c5d3_baf3_9d18_u128.to_be_bytes());
        let distinct: std::collections::HashSet<_> = whole.chunks(16).collect();
        assert_eq!(distinct.len(), whole.len() / 16);
        for start in (0..20).chain(PAGE_BYTES - 20..PAGE_BYTES + 20) {
            for length in [0, 1, 15, 16, 17, 4_095, 4_096, 4_097, 10_000] {
                let mut part = vec![0; length];
                cipher.apply(&mut part, start as u64);
                assert_eq!(part, whole[start..start + length], "{length} bytes at {start}");
            }
        }
    }
}
