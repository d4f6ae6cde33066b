//! Reads the access keys and the region from a profile in the configuration files of the AWS CLI.
//!
//! Programs renew temporary keys in these files, so each request reads the keys again. While the
//! files have no usable keys, the last ones stay in use. A value that is only half written cannot
//! be told from a whole one; the store refuses it, and [`super::requests`] repeats the request.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{ErrorKind, Read};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential};
use parking_lot::Mutex;

use super::refusal::Secrets;
use crate::error::{Error, Result};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The AWS profile settings that Quorate does not support. Each of them makes the profile use a
/// different AWS identity from the one that its access keys belong to.
const UNSUPPORTED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "credential_process"];

type Settings = BTreeMap<String, String>;

fn read(file: Option<&str>) -> Result<String> {
    let (Some(file), mut text) = (file, String::new()) else { return Ok(String::new()) };
    let opened = std::fs::File::open(file);
    match opened.and_then(|opened| opened.take(MAX_FILE_BYTES).read_to_string(&mut text)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::Invalid(format!("could not read {file}: {error}")))
        }
        _ => Ok(text),
    }
}

/// Returns the settings in those sections of an INI file whose title is in `titles`. Indented lines
/// after a setting with an empty value are nested settings, and are skipped.
fn section(text: &str, titles: &[&str]) -> Settings {
    let (mut found, mut is_inside) = (BTreeMap::new(), false);
    let mut is_nested = false;
    for line in text.lines() {
        if let Some((title, _)) =
            line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']'))
        {
            (is_inside, is_nested) = (titles.contains(&title.trim()), false);
        } else if let Some((name, value)) = line.split_once('=')
            && is_inside
            && !(is_nested && line.starts_with([' ', '\t']))
        {
            is_nested = value.trim().is_empty();
            found.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    found
}

#[derive(Clone, Debug)]
struct Profile {
    name: String,
    config_file: Option<String>,
    credentials_file: Option<String>,
}

impl Profile {
    fn settings(&self) -> Result<Settings> {
        let name = self.name.as_str();
        let config = read(self.config_file.as_deref())?;
        let mut settings = section(&config, &[name, &format!("profile {name}")]);
        settings.extend(section(&read(self.credentials_file.as_deref())?, &[name]));
        match UNSUPPORTED.iter().find(|setting| settings.contains_key(**setting)) {
            Some(setting) => Err(self.unusable(&format!(
                "uses {setting}, and only profiles with access keys are supported"
            ))),
            None => Ok(settings),
        }
    }

    fn keys(&self, settings: &Settings) -> Result<AwsCredential> {
        let value = |name: &str| settings.get(name).filter(|value| !value.is_empty()).cloned();
        let missing = || self.unusable("has no access key");
        let keys = AwsCredential {
            key_id: value("aws_access_key_id").ok_or_else(missing)?,
            secret_key: value("aws_secret_access_key").ok_or_else(missing)?,
            token: value("aws_session_token"),
        };
        // These two become HTTP headers.
        if keys.token.iter().chain([&keys.key_id]).any(|text| text.contains(char::is_control)) {
            return Err(self.unusable("has a control character in a key"));
        }
        Ok(keys)
    }

    fn unusable(&self, problem: &str) -> Error {
        Error::Invalid(format!("no S3 credentials: the AWS profile \"{}\" {problem}", self.name))
    }
}

/// Gives each request the keys that the profile has now.
struct CurrentKeys {
    profile: Profile,
    last: Mutex<Arc<AwsCredential>>,
    secrets: Arc<Secrets>,
}

impl fmt::Debug for CurrentKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.profile.fmt(formatter)
    }
}

#[async_trait]
impl CredentialProvider for CurrentKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let profile = self.profile.clone();
        let read = tokio::task::spawn_blocking(move || profile.keys(&profile.settings()?)).await?;
        let mut last = self.last.lock();
        match read {
            Ok(keys) => {
                for secret in keys.token.iter().chain([&keys.key_id, &keys.secret_key]) {
                    self.secrets.add(secret);
                }
                *last = Arc::new(keys);
            }
            Err(error) => tracing::debug!(%error, "the last S3 credentials stay in use"),
        }
        Ok(last.clone())
    }
}

/// Adds the settings of an AWS profile to `builder`. The environment variable `AWS_PROFILE` names
/// the profile; if it is unset, the default profile is used. `variable` reads an environment
/// variable. Renewed keys are added to `secrets`.
pub fn apply(
    mut builder: AmazonS3Builder,
    variable: impl Fn(&str) -> Option<String>,
    secrets: Arc<Secrets>,
) -> Result<AmazonS3Builder> {
    let file = |name: &str, default: &str| {
        variable(name).or_else(|| Some(format!("{}/.aws/{default}", variable("HOME")?)))
    };
    let named = variable("AWS_PROFILE").filter(|name| !name.is_empty());
    let profile = Profile {
        name: named.as_deref().unwrap_or("default").to_owned(),
        config_file: file("AWS_CONFIG_FILE", "config"),
        credentials_file: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    };
    let settings = profile.settings()?;
    let keys = match profile.keys(&settings) {
        Err(_) if named.is_none() => return Ok(builder),
        keys => keys?,
    };
    // Requests use the provider. These settings tell the caller that there are keys, and which.
    builder = builder.with_access_key_id(&keys.key_id).with_secret_access_key(&keys.secret_key);
    for (name, setting) in [
        ("aws_session_token", Setting::Token),
        ("region", Setting::Region),
        ("endpoint_url", Setting::Endpoint),
    ] {
        if let Some(value) = settings.get(name)
            && builder.get_config_value(&setting).is_none()
        {
            builder = builder.with_config(setting, value);
        }
    }
    let last = Mutex::new(Arc::new(keys));
    Ok(builder.with_credentials(Arc::new(CurrentKeys { profile, last, secrets })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_profile_is_loaded_unless_it_is_missing_or_assumes_a_role() {
        let home = tempfile::TempDir::new().expect("a directory");
        std::fs::create_dir(home.path().join(".aws")).expect("created");
        let keys = "[default]\naws_access_key_id=a\naws_secret_access_key=b\n\
                    [backup]\n# aws_access_key_id = old\naws_access_key_id = c\naws_secret_access_key = d=\n";
        let config = "[profile backup]\nregion = north\ns3 =\n  region = nested\n[profile role]\nrole_arn = x\n";
        std::fs::write(home.path().join(".aws/credentials"), keys).expect("written");
        std::fs::write(home.path().join(".aws/config"), config).expect("written");
        let settings = |profile: &str| {
            let variable = |name: &str| match name {
                "HOME" => Some(home.path().display().to_string()),
                "AWS_PROFILE" => Some(profile.to_owned()),
                _ => None,
            };
            let wanted = [Setting::AccessKeyId, Setting::SecretAccessKey, Setting::Region];
            apply(AmazonS3Builder::new(), variable, Arc::default())
                .map(|builder| wanted.map(|one| builder.get_config_value(&one).unwrap_or_default()))
        };
        assert_eq!(settings("").expect("the default"), ["a", "b", ""]);
        assert_eq!(settings("backup").expect("found"), ["c", "d=", "north"]);
        assert!(settings("role").is_err_and(|error| error.to_string().contains("role_arn")));
        assert!(settings("other").is_err());
    }
}
