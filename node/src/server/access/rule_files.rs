//! A node's `pg_hba.conf`, the `pg_ident.conf` beside it, and the key files that the rules name.
//!
//! The node loads their edits into its copy of the cluster's record. It also writes the rules and
//! maps in force to its data directory, so that an edit on any node starts from the current text.
//! It never writes a file elsewhere, which may belong to another program; it warns instead.

use std::io;
use std::path::{Path, PathBuf};

use data_directory::{MAPS_FILE, RULES_FILE};
use exit::files::write_private;
use exit::{Code, Exit, from_io};
use gateway::HbaRules;
use gateway::hba::{parse, parse_maps, split_own_rules};
use node_inventory::rules::{invalid, read_limited};
use node_inventory::{Unchanged, data_directory_of};
use parking_lot::Mutex;
use tokens::KeyFile;

use super::settled::is_settled;
use super::state::{State, key_file_name, key_files, key_files_of, uses_maps};
use super::views::Shown;
use crate::cli::StartOptions;

pub(super) struct RuleFiles {
    data_dir: PathBuf,
    rules: PathBuf,
    maps: PathBuf,
    /// The absolute path of the folder of these files. The paths of key files start there.
    folder: PathBuf,
    /// `--hba-file` was given, so the file must exist.
    is_named: bool,
    /// Why the files could not be loaded now.
    error: Mutex<Unchanged<Option<String>>>,
}

/// The files' texts, which are valid.
struct Texts {
    own_rules: String,
    rules: Option<String>,
    maps: Option<String>,
}

fn if_exists<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// The rules that apply to this node alone, and the text that the cluster shares.
fn split(name: &str, text: &str) -> (String, String) {
    if name == RULES_FILE { split_own_rules(text) } else { (String::new(), text.to_owned()) }
}

/// Fails for an invalid file, so that it replaces no valid one.
fn read_key_file(file: &Path, kind: KeyFile) -> io::Result<Option<String>> {
    let Some(bytes) = if_exists(tokens::read_file(file))? else { return Ok(None) };
    kind.check(&bytes).map_err(io::Error::other)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

fn is_same_folder(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

impl RuleFiles {
    pub fn new(options: &StartOptions) -> Result<RuleFiles, Exit> {
        let rules = options.sources().rules_file();
        let is_named = options.hba_file.is_some();
        if options.insecure && (is_named || rules.exists()) {
            let file = rules.display();
            let message =
                format!("--insecure disables authentication and cannot be combined with {file}");
            return Err(Exit::new(Code::Usage, message));
        }
        let mut folder = std::path::absolute(&rules).map_err(|e| from_io(&rules, "find", &e))?;
        folder.pop();
        let maps = rules.with_file_name(MAPS_FILE);
        Ok(RuleFiles {
            data_dir: options.data_dir.clone(),
            rules,
            maps,
            folder,
            is_named,
            error: Mutex::default(),
        })
    }

    /// At a reload, a file that has gone or has no rule is an error, because it may be half written.
    fn read(&self, state: &State, is_reload: bool) -> Result<Texts, Exit> {
        let has_existed = state.copy.loaded.get(RULES_FILE).is_some_and(Option::is_some);
        let text = match self.is_named || is_reload && has_existed {
            true => read_limited(&self.rules).map(Some),
            false => if_exists(read_limited(&self.rules)),
        };
        let text = text.map_err(|error| from_io(&self.rules, "read", &error))?;
        let lines = parse(text.as_deref().unwrap_or(HbaRules::DEFAULT));
        if is_reload && lines.is_empty() {
            return Err(Exit::new(Code::Usage, format!("{} has no rule", self.rules.display())));
        }
        let mut rules = HbaRules::new(lines).map_err(invalid(&self.rules))?;
        let names_maps = !rules.maps().is_empty();
        let maps = read_limited(&self.maps);
        let maps = if names_maps && state.copy.record.text(MAPS_FILE).is_none() {
            maps.map(Some)
        } else if names_maps || uses_maps(&state.copy.record) {
            if_exists(maps)
        } else {
            Ok(maps.ok())
        };
        let maps = maps.map_err(|error| from_io(&self.maps, "read", &error))?;
        if let Some(maps) = &maps
            && (names_maps || uses_maps(&state.copy.record))
        {
            rules.set_maps(parse_maps(maps)).map_err(invalid(&self.maps))?;
        }
        let (own_rules, shared) = text.as_deref().map(split_own_rules).unzip();
        let texts = Texts { own_rules: own_rules.unwrap_or_default(), rules: shared, maps };
        if is_reload {
            self.check_settled(state, &texts)?;
            self.check_new_key_files(state, &rules)?;
        }
        Ok(texts)
    }

    /// Fails if an edit may be incomplete. A file that the node has just rewritten is no edit.
    fn check_settled(&self, state: &State, texts: &Texts) -> Result<(), Exit> {
        let files = [(RULES_FILE, &self.rules, &texts.rules), (MAPS_FILE, &self.maps, &texts.maps)];
        for (name, file, text) in files {
            let is_edited = text.as_ref().is_some_and(|text| !state.copy.has_loaded(name, text));
            if is_edited && !is_settled(file) {
                return Err(Exit::failure(format!("{} is still being written", file.display())));
            }
        }
        Ok(())
    }

    /// The files that a reload reads, apart from the key files of new rules.
    pub fn paths(&self, state: &State) -> Vec<PathBuf> {
        let key_files = state.key_files.keys().map(|path| self.folder.join(path));
        key_files.chain([self.rules.clone(), self.maps.clone()]).collect()
    }

    /// A new rule with an invalid key file would refuse its clients on every node.
    fn check_new_key_files(&self, state: &State, rules: &HbaRules) -> Result<(), Exit> {
        for (path, kind) in key_files_of(rules) {
            if !state.key_files.contains_key(&path) {
                let file = self.folder.join(path);
                read_key_file(&file, kind).map_err(|error| from_io(&file, "read", &error))?;
            }
        }
        Ok(())
    }

    /// Loads all files. After an error, the state is unchanged.
    pub fn load(&self, state: &mut State, is_reload: bool) -> Result<(), Exit> {
        let Texts { own_rules, rules, maps } = self.read(state, is_reload)?;
        state.own_rules = own_rules;
        let is_restored = std::mem::take(&mut state.copy.is_restored);
        let when = state.occasion(&self.rules, is_reload, is_restored);
        let is_edited = state.copy.load(RULES_FILE, RULES_FILE, rules.as_deref(), when);
        let when = state.occasion(&self.maps, is_reload, is_restored);
        state.copy.load(MAPS_FILE, MAPS_FILE, maps.as_deref(), when);
        let paths = key_files(&state.copy.record);
        let places = Vec::from_iter(paths.keys().map(|path| self.place_of(path)));
        let is_used = |place: &String| {
            [RULES_FILE, MAPS_FILE].contains(&place.as_str()) || places.contains(place)
        };
        state.copy.loaded.retain(|place, _| is_used(place));
        state.copy.borrowed.retain(is_used);
        for (path, kind) in &paths {
            // `examine` reports a key file that cannot be read.
            let _ = self.load_key_file(state, path, *kind, is_reload, is_restored || is_edited);
        }
        Ok(())
    }

    fn place_of(&self, key_file: &Path) -> String {
        self.folder.join(key_file).display().to_string()
    }

    fn load_key_file(
        &self,
        state: &mut State,
        path: &Path,
        kind: KeyFile,
        is_reload: bool,
        is_edited: bool,
    ) -> io::Result<()> {
        let (name, place, file) =
            (key_file_name(path), self.place_of(path), self.folder.join(path));
        let text = read_key_file(&file, kind)?;
        // An empty file revokes its keys, but a program that rewrites a file empties it first.
        if text.as_ref().is_some_and(|text| text.trim().is_empty()) && !is_settled(&file) {
            return Ok(());
        }
        if data_directory_of(&file).is_some_and(|owner| !is_same_folder(owner, &self.data_dir)) {
            state.copy.borrowed.insert(place.clone());
        }
        let when = state.occasion(&file, is_reload, is_edited);
        let is_borrowed = state.is_shared() && state.copy.borrowed.contains(&place);
        let copy = &mut state.copy;
        let was_in_force = copy.record.text(&name).is_some_and(|old| copy.has_loaded(&place, old));
        // Deleting the file revokes its keys.
        if text.is_none() && was_in_force && !is_borrowed {
            copy.load(&name, &place, Some(""), when);
        }
        copy.load(&name, &place, text.as_deref(), when);
        Ok(())
    }

    /// Reloads a key file, and returns its text in force.
    pub fn key_file(&self, state: &mut State, path: &Path) -> io::Result<String> {
        // The verifier may still ask for a file of the previous rules.
        let kind = *state.key_files.get(path).ok_or(io::ErrorKind::NotFound)?;
        let loaded = self.load_key_file(state, path, kind, true, false);
        match state.copy.record.text(&key_file_name(path)) {
            Some(text) => Ok(text.to_owned()),
            None => Err(loaded.err().unwrap_or_else(|| io::ErrorKind::NotFound.into())),
        }
    }

    /// Writes the rules and maps in force to the data directory. A failure is only logged.
    pub fn rewrite(&self, state: &mut State) {
        for (name, source) in [(RULES_FILE, &self.rules), (MAPS_FILE, &self.maps)] {
            let is_source = source.ends_with(name) && is_same_folder(&self.folder, &self.data_dir);
            if (is_source || state.is_shared())
                && let Err(error) = self.rewrite_file(state, name, is_source)
            {
                tracing::warn!(%error, "could not write the access rules in force");
            }
        }
    }

    /// Leaves a link alone, and an edit that is not loaded yet. The replaced text goes to `NAME.old`.
    fn rewrite_file(&self, state: &mut State, name: &str, is_source: bool) -> Result<(), Exit> {
        let file = self.data_dir.join(name);
        let Some(in_force) = state.copy.record.text(name).map(str::to_owned) else { return Ok(()) };
        if file.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Ok(());
        }
        let text =
            if_exists(read_limited(&file)).map_err(|error| from_io(&file, "read", &error))?;
        let (own_rules, shared) = split(name, text.as_deref().unwrap_or(""));
        if let Some(text) = &text {
            if shared == in_force || is_source && !state.copy.has_loaded(name, &shared) {
                return Ok(());
            }
            write_private(&file.with_added_extension("old"), text.as_bytes())?;
        }
        write_private(&file, format!("{own_rules}{in_force}").as_bytes())?;
        if is_source {
            state.copy.note(name, Some(&in_force));
        }
        tracing::info!(file = %file.display(), "wrote the cluster's access rules");
        Ok(())
    }

    /// Warns of the files that are outdated, or would prevent a restart. A file that has become equal
    /// to the text in force counts as loaded, so that it cannot later look like an edit.
    pub fn examine(&self, state: &mut State) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut found = Vec::new();
        for (name, file) in [(RULES_FILE, &self.rules), (MAPS_FILE, &self.maps)] {
            // Reading a pipe again would block.
            if file.is_file()
                && let Ok(text) = read_limited(file)
            {
                let remedy = format!("Copy {} over it", self.data_dir.join(name).display());
                found.push((
                    name.to_owned(),
                    name.to_owned(),
                    file.clone(),
                    split(name, &text).1,
                    remedy,
                ));
            }
        }
        for (path, kind) in &state.key_files {
            let (name, place) = (key_file_name(path), self.place_of(path));
            let file = self.folder.join(path);
            match read_key_file(&file, *kind) {
                Ok(Some(text)) => {
                    let remedy = "Delete it, or copy the current one over it".to_owned();
                    found.push((name, place, file, text, remedy));
                }
                Ok(None) => {}
                Err(error) => {
                    warnings.push(format!("{place} cannot be read ({error}). Correct that."))
                }
            }
        }
        for (name, place, file, text, remedy) in found {
            let shown = file.display();
            let Some(in_force) = state.copy.record.text(&name) else { continue };
            if in_force == text {
                state.copy.note(&place, Some(&text));
            } else if state.copy.has_loaded(&place, &text) {
                warnings.push(format!(
                    "{shown} is outdated, and the cluster's version applies instead. {remedy} before you edit it."
                ));
            } else if state.copy.is_superseded(
                &name,
                &place,
                &text,
                state.occasion(&file, false, false),
            ) {
                warnings.push(format!(
                    "{shown} was saved before the cluster's version, which applies instead. {remedy}, or save it again and reload to replace the cluster's."
                ));
            }
        }
        let files = [self.rules.clone(), self.maps.clone()];
        let error = || self.read(state, false).err().map(|exit| exit.message);
        if (self.rules.is_file() || !self.rules.exists())
            && let Some(message) = self.error.lock().get(&files, error)
        {
            warnings.push(format!(
                "The node cannot start again with its access rules ({message}). Correct that."
            ));
        }
        warnings
    }

    pub fn shown_rules(&self, state: &State) -> Shown {
        shown(state, (RULES_FILE, &self.rules), &state.own_rules, HbaRules::DEFAULT)
    }

    pub fn shown_maps(&self, state: &State) -> Shown {
        shown(state, (MAPS_FILE, &self.maps), "", "")
    }
}

/// As in PostgreSQL, a view shows an edit before it is loaded, so that it can be checked.
fn shown(state: &State, (name, file): (&str, &Path), own: &str, default: &'static str) -> Shown {
    let in_force = state.copy.record.text(name);
    let is_outdated = |text: &str| {
        let shared = split(name, text).1;
        in_force.is_some_and(|in_force| in_force != shared) && state.copy.has_loaded(name, &shared)
    };
    match (if_exists(read_limited(file)), in_force) {
        (Err(error), _) => Shown::Unreadable(file.to_owned(), error.to_string()),
        (Ok(Some(text)), _) if !is_outdated(&text) => Shown::File(file.to_owned(), text),
        (Ok(_), Some(text)) => Shown::InForce(format!("{own}{text}")),
        (Ok(_), None) => Shown::Default(default),
    }
}
