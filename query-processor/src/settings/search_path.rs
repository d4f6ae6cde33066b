//! Resolves the `search_path` parameter to schemas.

use std::sync::Arc;

use catalog::Catalog;
use types::Oid;

/// The ACL letter of the USAGE privilege.
const USAGE: char = 'U';

/// The schemas in `search_path` that exist and on which the role has USAGE. `"$user"` stands for
/// the role's name. As in PostgreSQL, a schema that is repeated counts once.
pub fn resolve(setting: &str, catalog: &Catalog, role: (Oid, &str)) -> Arc<[Oid]> {
    let mut path = Vec::new();
    for name in split_names(setting) {
        if let Some(schema) = catalog.schema_by_name(if name == "$user" { role.1 } else { &name })
            && !path.contains(&schema.oid)
            && catalog::privileges::has_schema_privilege(catalog, role.0, schema, USAGE, false)
        {
            path.push(schema.oid);
        }
    }
    path.into()
}

/// The identifiers of a comma-separated list, folded unless quoted.
fn split_names(list: &str) -> impl Iterator<Item = String> {
    /// The check is rare, so that resolving a path of ordinary length never fails.
    const CHECK_INTERVAL: usize = 4_096;
    let check = |(count, character): (usize, char)| {
        if count.is_multiple_of(CHECK_INTERVAL) {
            limits::check();
        }
        character
    };
    let mut characters = (1..).zip(list.chars()).map(check).peekable();
    std::iter::from_fn(move || {
        while characters.next_if(|c| c.is_whitespace() || *c == ',').is_some() {}
        let mut name = String::new();
        if *characters.peek()? == '"' {
            characters.next();
            while let Some(c) = characters.next() {
                if c == '"' && characters.next_if_eq(&'"').is_none() {
                    break;
                }
                name.push(c);
            }
        } else {
            while let Some(c) = characters.next_if(|c| *c != ',' && !c.is_whitespace()) {
                name.push(c.to_ascii_lowercase());
            }
        }
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::split_names;

    #[test]
    fn search_path_names_fold_unless_quoted() {
        let names: Vec<String> = split_names("\"$user\", Public,\"My \"\"S\"").collect();
        assert_eq!(names, ["$user", "public", "My \"S"]);
        assert_eq!(split_names(" , ").next(), None);
    }
}
