//! Access rules apart from the place of their files, for comparing and copying them.

use std::path::{Path, PathBuf};

use super::{Addresses, AuthMethod, HbaRules, Line, Name, NameMatcher, Rule, parse, token};

/// The name and the file of an option such as `jwks=keys.json`, if its value is a path.
fn file_option(option: &str) -> Option<(&str, &Path)> {
    let (name, value) = option.split_once('=')?;
    (name == "ca" || name == "jwks" && !value.contains("://")).then(|| (name, Path::new(value)))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

impl Name {
    fn canonical(&self) -> String {
        match self.matcher {
            NameMatcher::Literal => quoted(&self.text),
            NameMatcher::All
            | NameMatcher::SameUser
            | NameMatcher::SameRole
            | NameMatcher::Replication
            | NameMatcher::MemberOf(_)
            | NameMatcher::Pattern(_) => self.text.clone(),
        }
    }
}

impl Rule {
    pub(super) fn options_without_paths(&self) -> impl Iterator<Item = &str> {
        let options = self.options.iter().map(String::as_str);
        options.map(|one| file_option(one).map_or(one, |(name, _)| name))
    }
}

impl HbaRules {
    /// The rules and identity maps without comments, layout and paths. Nodes of different releases
    /// compare its hash, so its form must not change.
    pub fn canonical(&self) -> String {
        let names = |names: &[Name]| Vec::from_iter(names.iter().map(Name::canonical)).join(",");
        let rules = self.usable().map(|rule| {
            let addresses = match rule.addresses {
                Addresses::All => "all".to_owned(),
                Addresses::Network { address, mask } => format!("{address}/{mask}"),
            };
            let mut words =
                vec![names(&rule.databases), names(&rule.users), addresses, rule.method.to_owned()];
            words.extend(rule.client_certificate.option().map(str::to_owned));
            words.extend(rule.options_without_paths().map(quoted));
            words.join(" ")
        });
        let maps = self.mappings.iter().map(|one| {
            format!("{} {} {}", quoted(&one.map), quoted(&one.identity), one.role.canonical())
        });
        Vec::from_iter(rules.chain(maps)).join("\n")
    }
}

/// Returns the text of a `pg_hba.conf` in which each path of a file is replaced. Continued lines are
/// joined, and comments are kept.
pub fn replace_paths(text: &str, replace: impl Fn(&Path) -> PathBuf) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\\\n", "");
    let mut result = String::new();
    for line in text.lines() {
        let rule = parse(line).pop().and_then(|line| line.rule.ok());
        let (options, mut rest) = (rule.map(|rule| rule.options).unwrap_or_default(), line);
        while let Some(first) = rest.chars().next().filter(|first| *first != '#') {
            let (word, after) = token(rest);
            let length = (rest.len() - after.len()).max(first.len_utf8());
            match file_option(&word.text).filter(|_| options.contains(&word.text)) {
                Some((name, path)) => {
                    result += &format!("{name}={}", quoted(&replace(path).to_string_lossy()));
                }
                None => result += &rest[..length],
            }
            rest = &rest[length..];
        }
        result += rest;
        result.push('\n');
    }
    result
}

/// Whether the rule lets `admin`, and only that role, log in from this machine without a password.
fn is_for_lost_password(rule: &Rule) -> bool {
    rule.auth_method == Some(AuthMethod::Trust)
        && matches!(&rule.users[..], [user] if user.text == "admin")
        && matches!(rule.addresses, Addresses::Network { address, .. } if address.is_loopback())
}

/// Splits a `pg_hba.conf` into the leading rules that trust `admin` on a loopback address, and all
/// other lines. Such a rule is the way to replace a lost password, so it must open only one node.
pub fn split_own_rules(text: &str) -> (String, String) {
    let (mut own, mut others, mut is_leading) = (String::new(), String::new(), true);
    for line in text.split_inclusive('\n') {
        if is_leading {
            match &parse(line)[..] {
                [] => {}
                [Line { rule: Ok(rule), .. }]
                    if is_for_lost_password(rule) && !line.trim_end().ends_with('\\') =>
                {
                    own += line.trim_end();
                    own.push('\n');
                    continue;
                }
                _ => is_leading = false,
            }
            // A comment can continue on the next line.
            is_leading &= !line.trim_end().ends_with('\\');
        }
        others += line;
    }
    (own, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn canonical(text: &str) -> String {
        HbaRules::new(parse(text)).expect("valid").canonical()
    }

    #[test]
    fn moved_rules_name_other_files_and_stay_equal() {
        let text = "# jwks=a\r\nhost ca=db all all jwt \"jwks=my keys\",ca=/c\\\na.crt # ca=x\n\
                    host all all all jwt jwks=https://idp.test/keys";
        let moved = replace_paths(text, |path| Path::new("/new \"é\"").join(path));
        let expected = "# jwks=a\nhost ca=db all all jwt jwks=\"/new \"\"é\"\"/my keys\",\
                        ca=\"/ca.crt\" # ca=x\nhost all all all jwt jwks=https://idp.test/keys\n";
        assert_eq!(moved, expected);
        assert_eq!(canonical(&moved), canonical(text));
    }

    #[test]
    fn only_leading_trust_of_admin_on_loopback_is_split_off() {
        let (own, rest) = ("host all admin ::1/128 trust\n", "host all all all md5\n");
        let crlf = format!("#\r\n{own}{rest}").replace("trust", "trust\r");
        assert_eq!(split_own_rules(&crlf), (own.to_owned(), format!("#\r\n{rest}")));
        for text in [
            format!("{rest}{own}"),
            format!("# \\\n{own}"),
            own.replace("admin", "all"),
            own.replace("::1/128", "10.0.0.0/8"),
        ] {
            assert_eq!(split_own_rules(&text), (String::new(), text));
        }
    }

    #[test]
    fn rules_that_admit_other_clients_differ() {
        let texts = [
            "host all all all md5",
            "host all \"all\" all md5",
            "host all all 10.0.0.0/8 md5",
            "host all all all trust",
            "hostssl all all all md5 clientcert=verify-ca",
            "host all all all jwt jwks=https://a.test",
            "host all all all jwt jwks=https://b.test",
        ];
        assert_eq!(std::collections::BTreeSet::from(texts.map(canonical)).len(), texts.len());
    }
}
