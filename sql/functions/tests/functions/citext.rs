//! String functions on `citext`.

use types::Datum;
use types::oid::{CITEXT, INT4, TEXT};

use crate::support::{call, text};

fn citexts(values: &[&str]) -> Vec<Datum> {
    values.iter().map(|value| Datum::Citext((*value).into())).collect()
}

#[test]
fn citext_string_functions_ignore_case() {
    assert_eq!(text(call("replace", &[CITEXT; 3], &citexts(&["aBCabc.", "bc", "x"]))), "axax.");
    assert_eq!(text(call("replace", &[CITEXT; 3], &citexts(&["a.B", ".", "-"]))), "a-B");
    assert_eq!(text(call("strpos", &[CITEXT; 2], &citexts(&["xABC", "bc"]))), "Int4(3)");
    let mut parts = citexts(&["oneXtwoxthree", "x"]);
    parts.push(Datum::Int4(2));
    assert_eq!(text(call("split_part", &[CITEXT, CITEXT, INT4], &parts)), "two");
    let mut letters = citexts(&["aAbB", "A"]);
    letters.push(Datum::text("-"));
    assert_eq!(text(call("translate", &[CITEXT, CITEXT, TEXT], &letters)), "--bB");
    let mut sensitive = citexts(&["ABC", "b"]);
    sensitive.push(Datum::text("c"));
    assert!(call("regexp_match", &[CITEXT, CITEXT, TEXT], &sensitive).expect("computed").is_null());
    assert!(
        !call("regexp_match", &[CITEXT; 2], &citexts(&["ABC", "b"])).expect("computed").is_null()
    );
}
