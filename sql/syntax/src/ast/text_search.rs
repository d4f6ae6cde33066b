//! ALTER TEXT SEARCH CONFIGURATION and DICTIONARY.

use super::{ObjectName, OptionItem};

#[derive(Debug, Clone, PartialEq)]
pub enum AlterTextSearch {
    /// An option without a value is removed.
    Dictionary { name: ObjectName, options: Vec<OptionItem> },
    /// No token types means all of them.
    Configuration { name: ObjectName, token_types: Vec<String>, change: MappingChange },
}

#[derive(Debug, Clone, PartialEq)]
pub enum MappingChange {
    Add(Vec<ObjectName>),
    Set(Vec<ObjectName>),
    Replace { old: ObjectName, new: ObjectName },
    Drop { if_exists: bool },
}
