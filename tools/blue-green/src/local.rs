//! Finds the files and settings of a node that runs on this host.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use admin::api::backup::Request;
use admin::api::{OPTIONS_PATH, STATUS_PATH};
use archive::KeySource;
use certificates::expiry::Chain;
use data_directory::Running;
use exit::{Exit, from_io};
use gateway::HbaRules;
use node_inventory::Sources;
use protocol::Feature;
use rollout::agent::process::{self, Launch};
use rollout::options::Options;
use serde::Deserialize;

use crate::survey;

pub struct LocalNode {
    /// Its paths are absolute.
    pub sources: Sources,
    pub options: Options,
    pub rules: HbaRules,
    /// Its cluster stores the rules and revocations, so a standby gets them by replication.
    pub is_access_replicated: bool,
    /// `None` with `--insecure`.
    pub chain: Option<Chain>,
    pub backup: archive::service::Status,
    pub archive_key: Option<KeySource>,
    /// The variables with which the process reaches its archive in S3.
    pub store_environment: Vec<(OsString, OsString)>,
    /// The process's working directory.
    pub directory: PathBuf,
}

pub fn is_of_store(variable: &OsStr) -> bool {
    variable.as_encoded_bytes().starts_with(b"AWS_")
}

pub async fn backup_status(http_addr: &str) -> Result<archive::service::Status, Exit> {
    #[derive(Deserialize)]
    struct Status {
        backup: archive::service::Status,
    }
    survey::fetch::<Status>(http_addr, STATUS_PATH).await.map(|status| status.backup)
}

impl LocalNode {
    pub async fn find(data_dir: &Path, running: &Running) -> Result<LocalNode, Exit> {
        let data_dir =
            data_dir.canonicalize().map_err(|error| from_io(data_dir, "find", &error))?;
        let launch = process::lock_holder(&data_dir)
            .and_then(|holder| Launch::of(holder, PathBuf::new()).ok());
        let options: Options = survey::fetch(&running.http_addr, OPTIONS_PATH).await?;
        let directory = match &launch {
            Some(launch) => launch.directory.clone(),
            None => std::env::current_dir().map_err(|e| from_io(Path::new("."), "find", &e))?,
        };
        let backup = backup_status(&running.http_addr).await?;
        let is_in_s3 = matches!(backup.archive, Some(archive::Location::S3(_)));
        let variables = launch.into_iter().flat_map(|launch| launch.environment);
        let store_environment =
            variables.filter(|(name, _)| is_in_s3 && is_of_store(name)).collect();
        let archive_key = match backup.summary.encrypted {
            true => admin::backup::ask(running, &Request::KeyFile).await?,
            false => None,
        };
        let path = |name: &str| Some(directory.join(options.get(name)?.value.as_ref()?));
        let sources = Sources {
            data_dir,
            is_secure: running.secure,
            certs_dir: path("certs-dir")
                .or_else(|| Some(running.authority.as_ref()?.parent()?.to_owned())),
            ca_dir: path("ca-dir"),
            hba_file: running.hba_file.clone(),
            extension_dir: path("extension-dir"),
            audit_log: path("audit-log"),
            admin_password_file: None,
            archive_key_file: match &archive_key {
                Some(KeySource::File(file)) => Some(file.clone()),
                Some(KeySource::Command { .. }) | None => None,
            },
        };
        let rules = match sources.hba_file.is_some() || sources.rules_file().exists() {
            true => node_inventory::rules::read(&sources.rules_file())?,
            false => HbaRules::default(),
        };
        let is_access_replicated = data_directory::identity(&sources.data_dir)
            .is_some_and(|identity| identity.cluster_version.has(Feature::ClusterAccess));
        let chain = running.secure.then(|| Chain::read(&sources.certificate_folder()));
        let chain = chain.transpose()?;
        Ok(LocalNode {
            sources,
            options,
            rules,
            is_access_replicated,
            chain,
            backup,
            archive_key,
            store_environment,
            directory,
        })
    }
}
