//! Initializes a new cluster's catalog with a generated admin password, and finishes a restore.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use data_directory::origin::Origin;
use data_directory::{DataDirectory, PASSWORD_FILE};
use exit::files::write_private;
use exit::{Code, Exit};
use query_processor::Services;
use query_processor::jobs::bootstrap::{initialize, is_initialized};
use query_processor::jobs::restored;

/// The characters of a generated password: letters and digits that are not easily mistaken for each
/// other.
const ALPHABET: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";
const PASSWORD_LENGTH: usize = 24;

/// Creates the catalog of a new database if there is none. Returns the password of `admin` if this
/// call set it.
pub async fn ensure(
    services: &Arc<Services>,
    directory: &DataDirectory,
) -> Result<Option<String>, Exit> {
    let initialized = is_initialized(services).await;
    if initialized.map_err(|error| Exit::failure(format!("the catalog cannot be read: {error}")))? {
        return finish_restore(services, directory).await;
    }
    let password = directory.identity.secure.then(|| password(directory)).transpose()?;
    initialize(services, password.as_deref())
        .await
        .map_err(|error| Exit::failure(format!("could not initialize the catalog: {error}")))?;
    Ok(password)
}

/// Applies the options that `quorate restore` or `quorate clone` saved for the node's first start.
/// Returns the password of `admin` if this call set it.
async fn finish_restore(
    services: &Services,
    directory: &DataDirectory,
) -> Result<Option<String>, Exit> {
    let Some(mut origin) = Origin::read(&directory.path)? else { return Ok(None) };
    let Some(wanted) = origin.first_start.take() else { return Ok(None) };
    let failed = |error| Exit::failure(format!("could not finish the restore: {error}"));
    let is_locked_out =
        directory.identity.secure && !restored::admin_has_password(services).map_err(failed)?;
    let password =
        (wanted.reset_admin_password || is_locked_out).then(|| password(directory)).transpose()?;
    if let Some(password) = &password {
        restored::set_admin_password(services, password).await.map_err(failed)?;
    }
    origin.write(&directory.path).map(|()| password)
}

/// Reads `--admin-password-file`.
pub fn read_password(file: &Path) -> Result<String, Exit> {
    const MAXIMUM_BYTES: u64 = 1024;
    let invalid = |reason: &str| {
        Exit::new(Code::Usage, format!("--admin-password-file {}: {reason}", file.display()))
    };
    let mut bytes = Vec::new();
    std::fs::File::open(file)
        .and_then(|file| file.take(MAXIMUM_BYTES).read_to_end(&mut bytes))
        .map_err(|error| invalid(&error.to_string()))?;
    let text = exit::text::decode(&bytes).map_err(|error| invalid(&error.to_string()))?;
    let password = text.trim();
    if password.lines().count() != 1 || bytes.len() as u64 == MAXIMUM_BYTES {
        return Err(invalid("expected one line of less than 1 KiB"));
    }
    Ok(password.to_owned())
}

/// Writes the admin password to a file in the data directory, where [`ensure`] and `quorate sql`
/// read it. An existing file is not overwritten, because it may be the only copy of another
/// password.
pub fn store_password(directory: &DataDirectory, password: &str) -> Result<(), Exit> {
    let path = directory.file(PASSWORD_FILE);
    if path.exists() { Ok(()) } else { write_private(&path, format!("{password}\n").as_bytes()) }
}

/// Reads the admin password from the data directory, or generates one and stores it there. Storing
/// it keeps the password the same if the first start is interrupted and repeated.
fn password(directory: &DataDirectory) -> Result<String, Exit> {
    let path = directory.file(PASSWORD_FILE);
    if let Ok(text) = std::fs::read_to_string(&path)
        && !text.trim().is_empty()
    {
        return Ok(text.trim().to_owned());
    }
    let password: String = (0..PASSWORD_LENGTH)
        .map(|_| char::from(ALPHABET[rand::random_range(0..ALPHABET.len())]))
        .collect();
    write_private(&path, format!("{password}\n").as_bytes())?;
    Ok(password)
}
