//! The collation of an expression whose operands have different collations.

use planner::bind::combined_collation;
use types::Collation::{Conflict, Default, Explicit, Implicit};

#[test]
fn collations_combine_as_in_postgresql() {
    let table = [
        (Default, Default, Default),
        (Default, Implicit(950), Implicit(950)),
        (Implicit(100), Implicit(950), Implicit(950)),
        (Implicit(950), Implicit(950), Implicit(950)),
        (Implicit(950), Implicit(963), Conflict),
        (Conflict, Implicit(950), Conflict),
        (Conflict, Default, Conflict),
        (Conflict, Explicit(950), Explicit(950)),
        (Implicit(963), Explicit(950), Explicit(950)),
        (Explicit(100), Implicit(963), Explicit(100)),
    ];
    for (left, right, expected) in table {
        assert_eq!(combined_collation(left, right).ok(), Some(expected), "{left:?} {right:?}");
        assert_eq!(combined_collation(right, left).ok(), Some(expected), "{right:?} {left:?}");
    }
    assert_eq!(combined_collation(Explicit(950), Explicit(963)), Err([950, 963]));
}
