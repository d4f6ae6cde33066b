//! ALTER TEXT SEARCH CONFIGURATION and DICTIONARY.

use super::{ObjectName, OptionItem};

#[derive(Debug, Clone, PartialEq)]
pub enum AlterTextSearch {
    /// `ALTER TEXT SEARCH DICTIONARY`. An option that is listed without a value is removed from the
    /// dictionary.
    Dictionary { name: ObjectName, options: Vec<OptionItem> },
    /// `ALTER TEXT SEARCH CONFIGURATION`. If `token_types` is empty, the change applies to all
    /// token types.
    Configuration { name: ObjectName, token_types: Vec<String>, change: MappingChange },
}

#[derive(Debug, Clone, PartialEq)]
pub enum MappingChange {
    Add(Vec<ObjectName>),
    Set(Vec<ObjectName>),
    Replace { old: ObjectName, new: ObjectName },
    Drop { if_exists: bool },
}
