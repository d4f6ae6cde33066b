//! Fault injection for tests: makes one session panic, to show that the others continue. Debug
//! builds only.
//!
//! A statement whose text begins with `/* panic site: PLACE */` panics when it reaches that place.

/// Panics if the statement `text` begins with a `/* panic site: PLACE */` comment whose PLACE is
/// `place`. Tests use this to make a session panic.
#[cfg(debug_assertions)]
pub fn reach(text: &str, place: &str) {
    let site = text.strip_prefix("/* panic site: ").and_then(|rest| rest.split_once(" */"));
    assert!(site.is_none_or(|(site, _)| site != place), "the statement asked for a panic");
}

#[cfg(not(debug_assertions))]
pub fn reach(_text: &str, _place: &str) {}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    fn injected_panic_fires_only_at_the_site_named_in_the_statement() {
        let text = "/* panic site: plan */ select 1";
        reach(text, "session");
        reach("select '/* panic site: plan */'", "plan");
        assert!(std::panic::catch_unwind(|| reach(text, "plan")).is_err());
    }
}
