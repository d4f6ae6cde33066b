//! String literals when `standard_conforming_strings` is off.

use syntax::legacy_strings::to_escape_strings;

#[test]
fn only_ordinary_literals_with_backslashes_become_escape_strings() {
    assert_eq!(to_escape_strings(r"text'a\'; --',N'\é'"), r"text E'a\'; --', E'\é'");
    assert_eq!(to_escape_strings("'a'\n'\\t'"), " E'a'\n'\\t'");
    for same in
        [r"E'\'' 'a''b'", r"$x$ '\' $x$ $1", r#""'\'" é"#, r"/* /* */ '\' */", r"-- '\'", "$"]
    {
        assert_eq!(to_escape_strings(same), same);
    }
}
