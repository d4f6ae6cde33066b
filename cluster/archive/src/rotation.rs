//! Replaces an archive's master key, in two steps that any process can take, and can repeat after a
//! failure. Between them both keys open the archive, so its users can switch one at a time.

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::key::Key;
use crate::key_ring::KeyRing;

fn key_ring(archive: &Archive) -> Result<&KeyRing> {
    let refusal = || Error::Invalid(format!("the archive at {archive} is not encrypted"));
    archive.objects().key_ring().ok_or_else(refusal)
}

/// Writes an edit with the ring's newest secret. The archiver must read it before its own next edit,
/// and so switches to that secret.
fn announce(archive: &Archive) -> Result<()> {
    archive.protect_end()
}

/// Makes `new` open the archive, as well as the key with which it was opened.
pub fn add_key(archive: &Archive, new: &Key) -> Result<()> {
    key_ring(archive)?.add(new.read()?)?;
    announce(archive)
}

/// Fails unless the archive was opened with its newest key.
pub fn check_key(archive: &Archive) -> Result<()> {
    key_ring(archive)?.current().check_newest_key()
}

/// Makes the old key useless, and starts a secret that it never wrapped. The archive must have been
/// opened with the new key.
pub fn retire_key(archive: &Archive) -> Result<()> {
    key_ring(archive)?.retire()?;
    announce(archive)
}
