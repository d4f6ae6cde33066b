//! `--no-shortcuts`: runs the corpus without the shortcuts of sessions and commits, and without the
//! optimizer's rules.
//!
//! Some answers depend on a rule, as they do in PostgreSQL: an error that constant folding raises or a
//! moved condition avoids. `needed-rules.toml` lists the rules that stay on for such a file.

use std::collections::BTreeMap;
use std::path::Path;

use crate::canonical::Response;
use crate::corpus::Script;

pub const SERVER_ARGUMENT: &str = "--disable-shortcuts=all";
const SETTING: &str = "'quorate.disabled_rules'";

/// Whether the answer to `sql` is about its plan: EXPLAIN prints it, and PostgreSQL refuses a FULL JOIN
/// for which it finds none.
pub fn describes_plan(sql: &str, postgres: &Response) -> bool {
    let error = postgres.text.as_ref().ok().and_then(|answer| answer.error.as_ref());
    sql.get(..7).is_some_and(|word| word.eq_ignore_ascii_case("explain"))
        || error.is_some_and(|error| error.message.starts_with("FULL JOIN is only supported"))
}

/// The names of rules, by `area/file` of the corpus. Those under `*` are for every file.
pub struct NeededRules(BTreeMap<String, Vec<String>>);

impl NeededRules {
    pub fn read(folder: &Path) -> Result<NeededRules, String> {
        let path = folder.join("needed-rules.toml");
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let text = std::fs::read_to_string(&path).map_err(|error| failed(&error))?;
        toml::from_str(&text).map(NeededRules).map_err(|error| failed(&error))
    }

    /// The statement that turns off, for the session, all rules that `script` does not need.
    pub fn switch(&self, script: &Script) -> String {
        let keys = ["*".to_owned(), format!("{}/{}", script.area, script.name)];
        let needed = keys.iter().filter_map(|key| self.0.get(key)).flatten();
        let needed = needed.cloned().collect::<Vec<_>>().join(",");
        let names = |list: &str| {
            format!("unnest(string_to_array(set_config({SETTING}, '{list}', true), ', '))")
        };
        format!(
            "select set_config({SETTING}, array_to_string(array(select {} except select {}), ','), false)",
            names("all"),
            names(&needed)
        )
    }
}
