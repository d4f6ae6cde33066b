//! The classes of audit lines, and lists of them in the syntax of `pgaudit.log`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    Read,
    Write,
    Function,
    Role,
    Ddl,
    Misc,
    MiscSet,
    /// Logins, refused logins and logouts.
    Connection,
    /// Statements that failed for lack of a privilege.
    Denied,
    /// Commands that an operator sent to the node.
    Operator,
    /// How a logged statement or transaction ended. It cannot be selected.
    Outcome,
    /// Lines about the log itself. It cannot be selected.
    Log,
}

/// A set of classes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Classes(u16);

const NAMES: [(&str, Classes); 10] = [
    ("read", Classes::of(&[Class::Read])),
    ("write", Classes::of(&[Class::Write])),
    ("function", Classes::of(&[Class::Function])),
    ("role", Classes::of(&[Class::Role])),
    ("ddl", Classes::of(&[Class::Ddl])),
    ("misc", Classes::of(&[Class::Misc, Class::MiscSet])),
    ("misc_set", Classes::of(&[Class::MiscSet])),
    ("connection", Classes::of(&[Class::Connection])),
    ("denied", Classes::of(&[Class::Denied])),
    ("operator", Classes::of(&[Class::Operator])),
];

impl Classes {
    /// The classes that `pgaudit.log` can name.
    pub const OF_SESSIONS: Classes = Classes::of(&[
        Class::Read,
        Class::Write,
        Class::Function,
        Class::Role,
        Class::Ddl,
        Class::Misc,
        Class::MiscSet,
    ]);
    /// The classes that a node's floor can name.
    pub const OF_NODES: Classes = Classes::OF_SESSIONS.union(Classes::of(&[
        Class::Connection,
        Class::Denied,
        Class::Operator,
    ]));

    pub const fn of(mut classes: &[Class]) -> Classes {
        let mut bits = 0;
        while let [first, rest @ ..] = classes {
            bits |= 1 << *first as u16;
            classes = rest;
        }
        Classes(bits)
    }

    pub const fn union(self, other: Classes) -> Classes {
        Classes(self.0 | other.0)
    }

    pub fn has(self, class: Class) -> bool {
        self.intersects(Classes::of(&[class]))
    }

    pub fn intersects(self, other: Classes) -> bool {
        self.0 & other.0 != 0
    }

    /// Parses a list such as `all, -misc`, in which `all` stands for the `allowed` classes.
    pub fn parse(text: &str, allowed: Classes) -> Result<Classes, String> {
        let known = NAMES.into_iter().filter(|(_, classes)| allowed.intersects(*classes));
        let known = known.chain([("all", allowed), ("none", Classes::default())]);
        let mut bits = 0;
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let name = item.trim_prefix('-');
            let Some((_, named)) = known.clone().find(|one| one.0.eq_ignore_ascii_case(name))
            else {
                let names: Vec<&str> = known.map(|(name, _)| name).collect();
                return Err(format!("expected a list of {}", names.join(", ")));
            };
            bits = if item.starts_with('-') { bits & !named.0 } else { bits | named.0 };
        }
        Ok(Classes(bits))
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        let included = NAMES.into_iter().filter(|(_, classes)| self.0 & classes.0 == classes.0);
        included.map(|(name, _)| name).collect()
    }
}

/// What a node audits regardless of its sessions' settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    pub classes: Classes,
    /// Accesses for which this role has a grant are logged.
    pub role: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_class_lists_add_and_subtract_in_order() {
        let names = |text| Classes::parse(text, Classes::OF_SESSIONS).map(Classes::names);
        assert_eq!(names(" DDL, write,"), Ok(vec!["write", "ddl"]));
        assert_eq!(names("all, -misc, -read"), Ok(vec!["write", "function", "role", "ddl"]));
        assert_eq!(names("-read, read, none"), Ok(vec!["read"]));
        assert_eq!(names(""), Ok(Vec::new()));
        assert!(names("connection").is_err() && names("reads").is_err());
        let all = Classes::parse("all", Classes::OF_NODES).unwrap();
        assert!(all.has(Class::Connection) && !all.has(Class::Log));
    }
}
