//! Records the Unicode data that an index was built with, so that an upgrade can tell which indexes
//! need REINDEX.

use serde::{Deserialize, Serialize};
use types::Oid;

/// The version of the ICU data crates. A test compares it with `Cargo.lock`.
pub const ICU_VERSION: &str = "2.4";
/// An index whose version lacks this suffix was built with `İ` and the Greek letters with a
/// subscript iota unchanged by `lower` and `upper`, and with the full case mapping for trigrams.
const CASE_MAPPING: &str = ", simple case mapping";

/// Records how an index was built. The record is stored only if the index depends on Unicode data,
/// or if its entries may not match its definition (see `suspicion`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexBuild {
    pub index: Oid,
    /// The [`unicode_version`] of the binary that built the index; `None` if the entries do not
    /// depend on Unicode data.
    pub unicode_version: Option<String>,
    /// If set, the reason why the index's entries may not match its definition. Such a mismatch is
    /// possible only for entries that were written while the catalog stored the index's expressions
    /// as SQL text instead of bound trees.
    pub suspicion: Option<String>,
}

/// Identifies the case mapping, character class and collation tables of this binary.
pub fn unicode_version() -> String {
    format!("Unicode {}, ICU4X {ICU_VERSION}{CASE_MAPPING}", types::unicode::VERSION)
}

impl IndexBuild {
    /// Why the index needs REINDEX, if it does. `is_only_citext` says that its entries depend on
    /// Unicode data only through `citext` values, which have their own case mapping.
    pub fn reindex_reason(&self, is_only_citext: bool) -> Option<String> {
        let current = unicode_version();
        let is_current = |built: &str| {
            built == current || is_only_citext && current.strip_suffix(CASE_MAPPING) == Some(built)
        };
        let outdated = self.unicode_version.as_ref().filter(|built| !is_current(built));
        let outdated = outdated.map(|built| format!("built with {built}; this node has {current}"));
        self.suspicion.clone().or(outdated)
    }
}
