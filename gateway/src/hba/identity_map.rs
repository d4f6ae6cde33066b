//! Identity maps in the format of PostgreSQL's `pg_ident.conf`: which names may log in as which
//! roles.

use regex::Regex;

use super::{Line, LoginAttempt, Name, NameMatcher, Token, parse_lines, single, user};

/// In a role's name, this stands for the first group of the pattern that the identity matched.
const FIRST_GROUP: &str = "\\1";

#[derive(Clone, Debug)]
pub struct Mapping {
    pub map: String,
    pub identity: String,
    pattern: Option<Regex>,
    pub role: Name,
}

/// Parses a whole file. Invalid lines are returned with their errors.
pub fn parse_maps(text: &str) -> Vec<Line<Mapping>> {
    parse_lines(text, mapping)
}

fn mapping(fields: &[Vec<Token>]) -> Result<Mapping, String> {
    let [map, identity, role] = fields else {
        let problem = if fields.len() < 3 { "missing entry" } else { "extra entry" };
        return Err(format!("{problem} at end of line"));
    };
    let map = single(map, "the map name")?.text.clone();
    let identity = single(identity, "the system user")?.text.clone();
    let role = user(single(role, "the role")?)?;
    let pattern = identity.strip_prefix('/').map(|pattern| {
        Regex::new(pattern).map_err(|_| format!("invalid regular expression \"{pattern}\""))
    });
    let pattern = pattern.transpose()?;
    if role.has_group() && pattern.as_ref().is_some_and(|pattern| pattern.captures_len() < 2) {
        let (pattern, role) = (&identity[1..], &role.text);
        return Err(format!(
            "regular expression \"{pattern}\" has no subexpressions as requested by backreference in \"{role}\""
        ));
    }
    Ok(Mapping { map, identity, pattern, role })
}

impl Name {
    fn has_group(&self) -> bool {
        matches!(self.matcher, NameMatcher::Literal) && self.text.contains(FIRST_GROUP)
    }
}

/// The parts of a pattern between the `|` that are outside groups and classes.
fn alternatives(pattern: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut is_escaped, mut is_in_class) = (0, false, false);
    pattern.split(move |letter| {
        match letter {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '[' | ']' => is_in_class = letter == '[',
            _ if is_in_class => {}
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => return letter == '|' && depth == 0,
        }
        false
    })
}

/// Whether a pattern without alternatives says what a name begins and ends with.
fn is_anchored(pattern: &str) -> bool {
    let pattern = pattern.trim_prefix("(?i)");
    let ends_with =
        |end: &&str| pattern.strip_suffix(end).is_some_and(|rest| !rest.ends_with('\\'));
    ["^", "\\A", ".*", ".+", "(.*)", "(.+)"].iter().any(|start| pattern.starts_with(start))
        && ["$", "\\z", ".*", ".+", "(.*)", "(.+)"].iter().any(ends_with)
}

impl Mapping {
    /// Whether the identity is a pattern that a part of a name can match. A name with a leading slash,
    /// such as a group of Keycloak, is easily written as one by mistake.
    pub(super) fn is_unanchored(&self) -> bool {
        self.identity
            .strip_prefix('/')
            .is_some_and(|pattern| !alternatives(pattern).all(is_anchored))
    }

    pub(super) fn allows(&self, identity: &str, attempt: LoginAttempt<'_>) -> bool {
        let Some(pattern) = &self.pattern else {
            return self.identity == identity && self.role.matches(attempt.user, attempt);
        };
        match pattern.captures(identity) {
            // The result is a plain name, even if it looks like `all` or a group.
            Some(groups) if self.role.has_group() => groups.get(1).is_some_and(|first| {
                self.role.text.replacen(FIRST_GROUP, first.as_str(), 1) == attempt.user
            }),
            Some(_) => self.role.matches(attempt.user, attempt),
            None => false,
        }
    }
}
