//! Reads `pg_hba.conf` and the `pg_ident.conf` beside it, and shows them as system views.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use data_directory::MAPS_FILE;
use exit::{Code, Exit, from_io};
use gateway::HbaRules;
use gateway::hba::{Addresses, Line, Mapping, Name, Rule, parse, parse_maps};
use node_inventory::Unchanged;
use node_inventory::rules::{self, read_limited};
use parking_lot::Mutex;
use types::{Array, Datum, oid};

use crate::cli::StartOptions;

pub struct RuleFiles {
    rules: PathBuf,
    /// Whether `--hba-file` was given, or the file has been loaded. Until then the file is optional.
    is_required: AtomicBool,
    is_insecure: bool,
    /// Why the files could not be loaded now.
    error: Mutex<Unchanged<Option<String>>>,
}

impl RuleFiles {
    pub(super) fn new(options: &StartOptions) -> Result<RuleFiles, Exit> {
        let rules = options.sources().rules_file();
        let is_named = options.hba_file.is_some();
        if options.insecure && (is_named || rules.exists()) {
            let file = rules.display();
            let message =
                format!("--insecure disables authentication and cannot be combined with {file}");
            return Err(Exit::new(Code::Usage, message));
        }
        Ok(RuleFiles {
            rules,
            is_required: is_named.into(),
            is_insecure: options.insecure,
            error: Mutex::default(),
        })
    }

    /// The lines of `pg_hba.conf`. `None` if the file does not exist and is optional.
    fn read_rules(&self) -> Result<Option<Vec<Line>>, Exit> {
        if self.is_insecure {
            return Ok(None);
        }
        let is_required = self.is_required.load(Ordering::Relaxed);
        match read_limited(&self.rules) {
            Ok(text) => Ok(Some(parse(&text))),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_required => Ok(None),
            Err(error) => Err(from_io(&self.rules, "read", &error)),
        }
    }

    /// A message if the node could not start with the files as they are now. It blocks.
    pub fn restart_warning(&self) -> Option<String> {
        if self.is_required.load(Ordering::Relaxed) && !self.rules.exists() {
            let file = self.rules.display();
            return Some(format!(
                "{file} is missing, so its rules will not survive a restart. Put it back."
            ));
        }
        let files = [self.rules.clone(), self.rules.with_file_name(MAPS_FILE)];
        // Reading a pipe again would block.
        let read = || self.rules.is_file().then(|| rules::read(&self.rules).err())?;
        let error = self.error.lock().get(&files, || read().map(|exit| exit.message))?;
        Some(format!("The node cannot start again with its access rules ({error}). Correct that."))
    }

    /// At a reload, a file without rules is an error, because it may be half written.
    pub(super) fn load(&self, is_reload: bool) -> Result<HbaRules, Exit> {
        let Some(lines) = self.read_rules()? else { return Ok(HbaRules::default()) };
        if is_reload && lines.is_empty() {
            return Err(Exit::new(Code::Usage, format!("{} has no rule", self.rules.display())));
        }
        let rules = rules::of_lines(&self.rules, lines)?;
        self.is_required.store(true, Ordering::Relaxed);
        Ok(rules)
    }

    /// Returns the rows of `pg_hba_file_rules`. They show the file's current contents, which may
    /// not have been loaded yet. If there is no file, the only row is the default rule.
    pub fn shown_rules(&self) -> Vec<Vec<Datum>> {
        match self.read_rules() {
            Ok(Some(lines)) => numbered(&self.rules, &lines, row),
            Ok(None) => {
                let rule =
                    if self.is_insecure { "host all all all trust" } else { HbaRules::DEFAULT };
                let rules = parse(rule).into_iter().filter_map(|line| line.rule.ok());
                rules.map(|rule| row(Some(1), [Datum::Null, Datum::Null], Ok(&rule))).collect()
            }
            Err(error) => vec![row(None, place(&self.rules, Datum::Null), Err(&error.message))],
        }
    }

    /// Returns the rows of `pg_ident_file_mappings`, likewise.
    pub fn shown_mappings(&self) -> Vec<Vec<Datum>> {
        let file = self.rules.with_file_name(MAPS_FILE);
        match read_limited(&file) {
            Ok(text) => numbered(&file, &parse_maps(&text), mapping_row),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                vec![mapping_row(None, place(&file, Datum::Null), Err(&error.to_string()))]
            }
        }
    }
}

fn place(file: &Path, line: Datum) -> [Datum; 2] {
    [Datum::text(file.display().to_string()), line]
}

/// The rows of a file's lines, of which the valid ones are numbered.
fn numbered<T>(
    file: &Path,
    lines: &[Line<T>],
    row: fn(Option<i32>, [Datum; 2], Result<&T, &str>) -> Vec<Datum>,
) -> Vec<Vec<Datum>> {
    let mut correct = 0;
    let rows = lines.iter().map(|Line { number, rule }| {
        correct += i32::from(rule.is_ok());
        let place = place(file, integer(*number));
        row(rule.is_ok().then_some(correct), place, rule.as_ref().map_err(String::as_str))
    });
    rows.collect()
}

fn mapping_row(
    number: Option<i32>,
    [file, line]: [Datum; 2],
    mapping: Result<&Mapping, &str>,
) -> Vec<Datum> {
    let texts = match mapping {
        Ok(one) => [Some(&*one.map), Some(&*one.identity), Some(&*one.role.text), None],
        Err(error) => [None, None, None, Some(error)],
    };
    let mut row = vec![number.map_or(Datum::Null, Datum::Int4), file, line];
    row.extend(texts.map(|text| text.map_or(Datum::Null, Datum::text)));
    row
}

fn integer(number: usize) -> Datum {
    Datum::Int4(i32::try_from(number).unwrap_or(i32::MAX))
}

fn texts<'a>(texts: impl Iterator<Item = &'a str>) -> Datum {
    Datum::Array(Arc::new(Array::from_elements(oid::TEXT, texts.map(Datum::text).collect())))
}

fn row(number: Option<i32>, [file, line]: [Datum; 2], rule: Result<&Rule, &str>) -> Vec<Datum> {
    let mut row = vec![number.map_or(Datum::Null, Datum::Int4), file, line];
    match rule {
        Ok(rule) => {
            let names = |names: &[Name]| texts(names.iter().map(|name| name.text.as_str()));
            let [address, mask] = match rule.addresses {
                Addresses::All if rule.connection == "local" => [Datum::Null, Datum::Null],
                Addresses::All => [Datum::text("all"), Datum::Null],
                Addresses::Network { address, mask } => {
                    [address, mask].map(|part| Datum::text(part.to_string()))
                }
            };
            let own = rule.options.iter().map(String::as_str);
            let options = Vec::from_iter(own.chain(rule.client_certificate.option()));
            row.extend([
                Datum::text(rule.connection),
                names(&rule.databases),
                names(&rule.users),
                address,
                mask,
                Datum::text(rule.method),
                if options.is_empty() { Datum::Null } else { texts(options.into_iter()) },
                Datum::Null,
            ]);
        }
        Err(error) => {
            row.extend(std::iter::repeat_n(Datum::Null, 7));
            row.push(Datum::text(error));
        }
    }
    row
}
