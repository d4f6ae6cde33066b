//! The options that give an archive's key, and `quorate backup add-key` and `retire-key`.
//!
//! These commands change the archive themselves, so a key is never sent to a node.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use archive::service::blocking;
use archive::{Archive, Key, KeySource, Summary, rotation};
use clap::Args;
use exit::{Code, Exit, from_io};
use serde_json::{Value, json};

use super::{Access, ask};
use crate::api::backup::Request;
use crate::local_node::LocalNode;
use crate::status;

// The key of an existing archive. This is not a doc comment, because clap would use one as the help
// text of every command that includes these options with `#[command(flatten)]`.
#[derive(Debug, Args)]
pub struct KeyOptions {
    /// The file with the key of an encrypted archive. Without --archive, the default is the node's key.
    #[arg(long, env = "QUORATE_ARCHIVE_KEY_FILE", value_name = "FILE")]
    archive_key_file: Option<PathBuf>,
    /// A shell command that prints that key.
    #[arg(
        long,
        env = "QUORATE_ARCHIVE_KEY_COMMAND",
        hide_env_values = true,
        conflicts_with = "archive_key_file",
        value_name = "COMMAND"
    )]
    archive_key_command: Option<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct NewKey {
    /// The file with the new key (at least 32 random bytes).
    #[arg(long, value_name = "FILE")]
    new_key_file: Option<PathBuf>,
    /// A shell command that prints the new key.
    #[arg(long, value_name = "COMMAND")]
    new_key_command: Option<String>,
}

/// A key file's path is made absolute, because it is stored and used from other working directories.
pub fn source(file: Option<&Path>, command: Option<&str>) -> Result<Option<KeySource>, Exit> {
    let Some(path) = file else {
        return Ok(command.map(|command| KeySource::Command { command: command.to_owned() }));
    };
    if path.to_str().is_none() {
        return Err(Exit::new(Code::Usage, "the path of the key file must be valid UTF-8"));
    }
    let path = std::path::absolute(path).map_err(|error| from_io(path, "find", &error))?;
    Ok(Some(KeySource::File(path)))
}

impl KeyOptions {
    pub fn source(&self) -> Result<Option<KeySource>, Exit> {
        source(self.archive_key_file.as_deref(), self.archive_key_command.as_deref())
    }

    /// The given key, or else `of_node`, which a node has named. Only the node's own user runs the
    /// node's command, because the node could otherwise run programs as another user, such as root.
    pub fn for_node(
        &self,
        node: &LocalNode,
        of_node: Option<KeySource>,
    ) -> Result<Option<KeySource>, Exit> {
        if let Some(given) = self.source()? {
            return Ok(Some(given));
        }
        let user = rustix::process::geteuid().as_raw();
        let is_own = node.path().metadata().is_ok_and(|directory| directory.uid() == user);
        if is_own || !matches!(of_node, Some(KeySource::Command { .. })) {
            return Ok(of_node);
        }
        let message = "the node's key comes from a command: run this as the node's user, or pass --archive-key-command";
        Err(Exit::new(Code::Usage, message))
    }
}

/// Opens the archive with the key that its source gives now.
async fn open(access: &Access) -> Result<Archive, Exit> {
    if let Some(archive) = access.open_directly().await? {
        return Ok(archive);
    }
    let node = access.local_node()?;
    let running = node.running()?;
    let key = access.key.for_node(node, ask(&running, &Request::KeyFile).await?)?;
    let location = status::fetch(&running.http_addr).await?.backup.archive;
    let location = location.ok_or_else(|| Exit::new(Code::Usage, "backup is off"))?;
    Ok(blocking(move || Archive::connect(&location, key.as_ref())).await?)
}

/// Takes a step of a rotation. Through a node, also waits until the archiver has followed it.
async fn change(
    access: &Access,
    step: impl FnOnce(&Archive) -> archive::Result<()> + Send + 'static,
    text: &str,
) -> Result<(), Exit> {
    if access.archive.is_none() {
        // The archive may not have the cluster's version yet. Any other failure is reported below.
        let _ = ask::<Value>(&access.local_node()?.running()?, &Request::Flush).await;
    }
    let archive = open(access).await?;
    let summary = blocking(move || step(&archive).map(|()| Summary::of(&archive))).await?;
    if access.archive.is_none() {
        ask::<Value>(&access.local_node()?.running()?, &Request::Flush).await.map_err(|exit| {
            Exit::new(exit.code, format!("the archive's keys were changed, but {exit}"))
        })?;
    }
    let Summary { key_generation, has_two_keys, .. } = summary;
    access.print(&json!({ "key_generation": key_generation, "has_two_keys": has_two_keys }), text);
    Ok(())
}

pub async fn add(access: &Access, new: &NewKey) -> Result<(), Exit> {
    let new = source(new.new_key_file.as_deref(), new.new_key_command.as_deref())?;
    let new = Key::of(&new.expect("clap requires one"));
    let text = "both keys open the archive; give every node and clone the new one, then run quorate backup retire-key";
    change(access, move |archive| rotation::add_key(archive, &new), text).await
}

pub async fn check(access: &Access) -> Result<(), Exit> {
    let archive = open(access).await?;
    blocking(move || rotation::check_key(&archive)).await?;
    access.print(&json!({ "ok": true }), "this is the archive's newest key");
    Ok(())
}

pub async fn retire(access: &Access) -> Result<(), Exit> {
    change(access, rotation::retire_key, "only the newest key opens the archive").await
}
