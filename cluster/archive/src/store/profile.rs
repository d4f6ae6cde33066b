//! Reads the access keys and the region from a profile in the configuration files of the AWS CLI.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::path::Path;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};

use crate::error::{Error, Result};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The AWS profile settings that Quorate does not support. Each of them makes the profile use a
/// different AWS identity from the one that its access keys belong to.
const UNSUPPORTED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "credential_process"];

fn read(file: Option<String>) -> Result<String> {
    let (Some(file), mut text) = (file, String::new()) else { return Ok(String::new()) };
    let opened = std::fs::File::open(Path::new(&file));
    match opened.and_then(|opened| opened.take(MAX_FILE_BYTES).read_to_string(&mut text)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::Invalid(format!("could not read {file}: {error}")))
        }
        _ => Ok(text),
    }
}

/// Returns the settings in those sections of an INI file whose title is in `titles`. Indented lines
/// after a setting with an empty value are nested settings, and are skipped.
fn section(text: &str, titles: &[&str]) -> BTreeMap<String, String> {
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

/// Adds the settings of an AWS profile to `builder`. The environment variable `AWS_PROFILE` names
/// the profile; if it is unset, the default profile is used. `variable` reads an environment
/// variable.
pub fn apply(
    mut builder: AmazonS3Builder,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<AmazonS3Builder> {
    let file = |name: &str, default: &str| {
        read(variable(name).or_else(|| Some(format!("{}/.aws/{default}", variable("HOME")?))))
    };
    let named = variable("AWS_PROFILE").filter(|name| !name.is_empty());
    let name = named.as_deref().unwrap_or("default");
    let mut profile =
        section(&file("AWS_CONFIG_FILE", "config")?, &[name, &format!("profile {name}")]);
    profile.extend(section(&file("AWS_SHARED_CREDENTIALS_FILE", "credentials")?, &[name]));
    if let Some(setting) = UNSUPPORTED.iter().find(|setting| profile.contains_key(**setting)) {
        return Err(Error::Invalid(format!(
            "no S3 credentials: the AWS profile \"{name}\" uses {setting}, and only profiles with access keys are supported"
        )));
    }
    let (Some(key), Some(secret)) =
        (profile.get("aws_access_key_id"), profile.get("aws_secret_access_key"))
    else {
        let missing = format!("no S3 credentials: the AWS profile \"{name}\" has no access key");
        return if named.is_some() { Err(Error::Invalid(missing)) } else { Ok(builder) };
    };
    builder = builder.with_access_key_id(key).with_secret_access_key(secret);
    for (name, setting) in [
        ("aws_session_token", Setting::Token),
        ("region", Setting::Region),
        ("endpoint_url", Setting::Endpoint),
    ] {
        if let Some(value) =
            profile.get(name).filter(|_| builder.get_config_value(&setting).is_none())
        {
            builder = builder.with_config(setting, value);
        }
    }
    Ok(builder)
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
            apply(AmazonS3Builder::new(), variable)
                .map(|builder| wanted.map(|one| builder.get_config_value(&one).unwrap_or_default()))
        };
        assert_eq!(settings("").expect("the default"), ["a", "b", ""]);
        assert_eq!(settings("backup").expect("found"), ["c", "d=", "north"]);
        assert!(settings("role").is_err_and(|error| error.to_string().contains("role_arn")));
        assert!(settings("other").is_err());
    }
}
