//! The block ciphers of pgcrypto behind one interface, and the CFB mode.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use blowfish::Blowfish;
use cast5::Cast5;
use des::{Des, TdesEde3};
use limits::Checked;

const BLOWFISH_KEY_BYTES: usize = 56;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Aes,
    Blowfish,
    Cast5,
    Des,
    TripleDes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Encrypt,
    Decrypt,
}

/// A cipher with its key.
pub(crate) trait BlockCipher {
    fn block_bytes(&self) -> usize;
    fn apply(&self, direction: Direction, block: &mut [u8]);
}

impl<C: BlockCipherEncrypt + BlockCipherDecrypt> BlockCipher for C {
    fn block_bytes(&self) -> usize {
        C::block_size()
    }

    fn apply(&self, direction: Direction, block: &mut [u8]) {
        let block = block.try_into().expect("callers pass whole blocks");
        match direction {
            Direction::Encrypt => self.encrypt_block(block),
            Direction::Decrypt => self.decrypt_block(block),
        }
    }
}

fn boxed<C: KeyInit + BlockCipher + 'static>(key: &[u8]) -> Option<Box<dyn BlockCipher>> {
    Some(Box::new(C::new_from_slice(key).ok()?))
}

impl Algorithm {
    /// As in PostgreSQL, a long key is truncated, and a short one is extended with zeros. Returns
    /// `None` for an empty Blowfish key.
    pub(crate) fn with_key(self, key: &[u8]) -> Option<Box<dyn BlockCipher>> {
        match (self, key.len()) {
            (Algorithm::Aes, ..=16) => boxed::<Aes128>(&resized(key, 16)),
            (Algorithm::Aes, 17..=24) => boxed::<Aes192>(&resized(key, 24)),
            (Algorithm::Aes, 25..) => boxed::<Aes256>(&resized(key, 32)),
            // The library needs 4 bytes. Blowfish repeats its key, so a repeated key is equivalent.
            (Algorithm::Blowfish, ..=3) => boxed::<Blowfish>(&key.repeat(4)),
            (Algorithm::Blowfish, length @ 4..) => {
                boxed::<Blowfish>(&key[..length.min(BLOWFISH_KEY_BYTES)])
            }
            (Algorithm::Cast5, length) => boxed::<Cast5>(&resized(key, length.clamp(5, 16))),
            (Algorithm::Des, _) => boxed::<Des>(&resized(key, 8)),
            (Algorithm::TripleDes, _) => boxed::<TdesEde3>(&resized(key, 24)),
        }
    }
}

/// Truncates `bytes` to `length`, or extends them with zeros.
pub(crate) fn resized(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(length).collect()
}

/// Encrypts or decrypts `data` in place in CFB mode, which masks each block with the encryption of
/// the previous encrypted block. A short `iv` is extended with zeros.
pub(crate) fn cfb(cipher: &dyn BlockCipher, direction: Direction, iv: &[u8], data: &mut [u8]) {
    let mut feedback = resized(iv, cipher.block_bytes());
    for block in data.chunks_mut(cipher.block_bytes()).checked() {
        cipher.apply(Direction::Encrypt, &mut feedback);
        for (byte, mask) in block.iter_mut().zip(&mut feedback) {
            let input = *byte;
            *byte ^= *mask;
            *mask = if direction == Direction::Encrypt { *byte } else { input };
        }
    }
}
