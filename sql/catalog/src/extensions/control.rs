//! Reads an extension's control files, which have the syntax of `postgresql.conf`.

use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

use super::{ExtensionHost, is_built_in};

/// The parameters of `NAME.control`.
#[derive(Clone, Default)]
pub struct Control {
    pub name: String,
    /// Where the scripts are, if not beside the control file.
    pub directory: Option<String>,
    pub default_version: Option<String>,
    pub comment: Option<String>,
    pub encoding: Charset,
    pub module_pathname: Option<String>,
    pub requires: Vec<String>,
    pub no_relocate: Vec<String>,
    pub is_relocatable: bool,
    pub schema: Option<String>,
}

/// Fails unless the name of an extension or version is a safe and unambiguous part of a file name.
pub fn check_name(kind: &str, name: &str) -> SqlResult<()> {
    let rule = if name.is_empty() {
        "be empty"
    } else if name.contains("--") {
        "contain \"--\""
    } else if name.starts_with('-') || name.ends_with('-') {
        "begin or end with \"-\""
    } else if name.contains(['/', '\\']) {
        "contain directory separator characters"
    } else {
        return Ok(());
    };
    let message = format!("invalid {kind} name: \"{name}\"");
    Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        .detail(format!("The name must not {rule}.")))
}

impl Control {
    /// Reads the control file of the extension; `None` if the node has none.
    pub fn read(host: &dyn ExtensionHost, name: &str) -> SqlResult<Option<Control>> {
        check_name("extension", name)?;
        let file = format!("{name}.control");
        let empty = Control { name: name.to_owned(), ..Control::default() };
        host.extension_file(None, &file)?.map(|bytes| empty.with_file(&file, &bytes)).transpose()
    }

    /// The control files of all extensions that are not built in.
    pub fn all(host: &dyn ExtensionHost) -> SqlResult<Vec<Control>> {
        let files = host.extension_file_names(None)?;
        let names = files.iter().filter_map(|file| file.strip_suffix(".control"));
        let names = names.filter(|name| check_name("", name).is_ok() && !is_built_in(name));
        names.filter_map(|name| Control::read(host, name).transpose()).collect()
    }

    /// The parameters of one version, which `NAME--VERSION.control` may override.
    pub fn of_version(&self, host: &dyn ExtensionHost, version: &str) -> SqlResult<Control> {
        let file = format!("{}--{version}.control", self.name);
        match host.extension_file(self.directory.as_deref(), &file)? {
            Some(bytes) => self.clone().with_file(&file, &bytes),
            None => Ok(self.clone()),
        }
    }

    fn with_file(mut self, file: &str, bytes: &[u8]) -> SqlResult<Control> {
        let invalid = |problem: String| {
            SqlError::new(sqlstate::SYNTAX_ERROR, format!("{problem} in file \"{file}\""))
        };
        for (line, number) in String::from_utf8_lossy(bytes).lines().map(str::trim).zip(1..) {
            limits::check();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = assignment(line)
                .ok_or_else(|| invalid(format!("syntax error at line {number}")))?;
            match name {
                "directory" | "default_version" if file.contains("--") => {
                    return Err(invalid(format!("parameter \"{name}\" cannot be set")));
                }
                "directory" => self.directory = Some(value),
                "default_version" => self.default_version = Some(value),
                "comment" => self.comment = Some(value),
                "module_pathname" => self.module_pathname = Some(value),
                "schema" => self.schema = Some(value),
                "requires" => self.requires = names(&value),
                "no_relocate" => self.no_relocate = names(&value),
                "relocatable" => self.is_relocatable = boolean(name, &value)?,
                // Only a superuser can create an extension from files, whatever these two say.
                "superuser" | "trusted" => boolean(name, &value).map(drop)?,
                "encoding" => {
                    let message = format!("\"{value}\" is not a valid encoding name");
                    let unknown = SqlError::new(sqlstate::UNDEFINED_OBJECT, message);
                    self.encoding = Charset::by_name(&value).ok_or(unknown)?;
                }
                _ => return Err(invalid(format!("unrecognized parameter \"{name}\""))),
            }
        }
        if self.is_relocatable && self.schema.is_some() {
            let problem = "parameter \"schema\" cannot be specified when \"relocatable\" is true";
            return Err(invalid(problem.to_owned()));
        }
        Ok(self)
    }
}

/// Parses `name = 'value' # comment`. The `=`, the quotes and the comment are optional.
fn assignment(line: &str) -> Option<(&str, String)> {
    let (name, rest) = line.split_at(line.find([' ', '\t', '=', '\''])?);
    let rest = rest.trim_start();
    let rest = rest.trim_prefix('=').trim_start();
    let Some(quoted) = rest.strip_prefix('\'') else {
        let word = rest.split('#').next()?.trim_end();
        return (!word.is_empty() && !word.contains([' ', '\t'])).then(|| (name, word.to_owned()));
    };
    let (mut value, mut unread) = (String::new(), quoted.chars());
    loop {
        value.push(match unread.next()? {
            '\'' if unread.as_str().starts_with('\'') => unread.next()?,
            '\'' => break,
            '\\' => match unread.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            },
            other => other,
        });
    }
    let rest = unread.as_str().trim_start();
    (rest.is_empty() || rest.starts_with('#')).then_some((name, value))
}

fn names(list: &str) -> Vec<String> {
    let unquoted = |name: &str| match name.strip_prefix('"').and_then(|name| name.strip_suffix('"'))
    {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => name.to_ascii_lowercase(),
    };
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(unquoted).collect()
}

fn boolean(name: &str, value: &str) -> SqlResult<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => {
            let message = format!("parameter \"{name}\" requires a Boolean value");
            Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message))
        }
    }
}
