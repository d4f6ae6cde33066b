//! Tries every keyword that is not reserved as every kind of name.

use syntax::keywords::{self, Category};

#[test]
fn unreserved_keyword_is_parsed_like_the_quoted_name() {
    let mut failures = Vec::new();
    for line in include_str!("../keyword_names.txt").lines().filter(|line| !line.starts_with("--"))
    {
        let (template, exceptions) = line.split_once(" -- ").unwrap_or((line, ""));
        let mut words = Vec::new();
        for keyword in keywords::all() {
            let places: &[char] = match keyword.category {
                _ if exceptions.split(' ').any(|word| word == keyword.word) => continue,
                Category::Unreserved => &['@', '#'],
                Category::ColumnName => &['@'],
                Category::TypeOrFunctionName | Category::Reserved => continue,
            };
            let parse = |name: String| {
                let sql = template.replace(places, &name).replace('#', "x");
                syntax::parse(&sql).ok().map(|mut all| all.remove(0).statement)
            };
            // The blanks take the room of the quotes, so that both trees have the same locations.
            let plain = parse(format!("{}  ", keyword.word));
            if plain.is_none() || plain != parse(format!("\"{}\"", keyword.word)) {
                words.push(format!(
                    "{} ({})",
                    keyword.word,
                    if plain.is_none() { "refused" } else { "misread" }
                ));
            }
        }
        failures.extend((!words.is_empty()).then(|| format!("{template}: {}", words.join(", "))));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
