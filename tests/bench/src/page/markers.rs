//! Replaces the generated part of a Markdown page. The part lies between two marker lines:
//!
//! ```text
//! <!-- begin NAME -->
//! <!-- end NAME -->
//! ```

const BEGIN: &str = "<!-- begin ";
const END: &str = "<!-- end ";

/// Returns `page` with `body` between the markers of the section `name`. All other text is kept.
pub fn replace(page: &str, name: &str, body: &str) -> Result<String, String> {
    let lines: Vec<&str> = page.split_inclusive('\n').collect();
    let position = |kind: &str| {
        let marker = format!("{kind}{name} -->");
        let mut found = (0..lines.len()).filter(|index| lines[*index].trim_end() == marker);
        match (found.next(), found.next()) {
            (Some(index), None) => Ok(index),
            (None, _) => Err(format!("the page lacks the line `{marker}`")),
            (Some(_), Some(_)) => Err(format!("the page has the line `{marker}` more than once")),
        }
    };
    let (begin, end) = (position(BEGIN)?, position(END)?);
    if end < begin {
        return Err(format!("the section {name} ends before it begins"));
    }
    if lines[begin + 1..end].iter().any(|line| line.starts_with(BEGIN) || line.starts_with(END)) {
        return Err(format!("the section {name} contains a marker of another section"));
    }
    // The blank lines keep a marker from becoming part of a table or paragraph.
    Ok(format!("{}\n{}\n\n{}", lines[..=begin].concat(), body.trim(), lines[end..].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Title\n\n<!-- begin a -->\n| old |\n<!-- end a -->\nProse  \n\
                        <!-- begin a-100 -->\n| other |\n<!-- end a-100 -->";

    #[test]
    fn page_rewrite_changes_only_the_named_section() {
        let expected = PAGE.replace("| old |\n", "\n| new |\n\n");
        assert_eq!(replace(PAGE, "a", "| new |\n"), Ok(expected));
        let expected = PAGE.replace("| other |\n", "\n| new |\n\n");
        assert_eq!(replace(PAGE, "a-100", "| new |"), Ok(expected));
    }

    #[test]
    fn page_rewrite_with_the_same_body_changes_nothing() {
        let once = replace(PAGE, "a", "| new |").expect("the markers exist");
        assert_eq!(replace(&once, "a", "| new |"), Ok(once));
    }

    #[test]
    fn page_rewrite_rejects_missing_repeated_and_misplaced_markers() {
        for (page, problem) in [
            ("<!-- begin a -->\n", "lacks the line `<!-- end a -->`"),
            ("Use `<!-- begin a -->`.\n<!-- end a -->\n", "lacks the line `<!-- begin a -->`"),
            ("<!-- begin a -->\n<!-- begin a -->\n<!-- end a -->\n", "more than once"),
            ("<!-- end a -->\n<!-- begin a -->\n", "ends before it begins"),
            ("<!-- begin a -->\n<!-- begin b -->\n<!-- end a -->\n", "another section"),
        ] {
            let message = replace(page, "a", "").expect_err("the markers are wrong");
            assert!(message.contains(problem), "{message}");
        }
    }
}
