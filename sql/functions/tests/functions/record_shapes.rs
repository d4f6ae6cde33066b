//! The registry of anonymous record types.

use functions::record_shapes::{identifier, is_registered, names, row_type};
use limits::Retained;
use types::SqlType;
use types::oid::RECORD;

#[test]
fn anonymous_records_with_equal_field_names_share_a_type() {
    let list = || vec!["shape a".to_owned(), "shape b".to_owned()];
    let first = row_type(list());
    assert_eq!(first, row_type(list()));
    assert_ne!(first, row_type(vec!["shape b".to_owned()]));
    assert_eq!(names(identifier(first)), Some(list().into()));
    assert_eq!(names(RECORD), None);
}

#[test]
fn anonymous_record_type_is_unregistered_when_the_last_session_using_it_ends() {
    let list = || vec!["owned twice".to_owned()];
    let (first, second) = (Retained::default(), Retained::default());
    let ty = first.enter(|| row_type(list()));
    assert_eq!(second.enter(|| row_type(list())), ty);
    drop(first);
    assert_eq!(names(identifier(ty)), Some(list().into()));
    drop(second);
    assert_eq!(names(identifier(ty)), None);
    assert!(!is_registered(list()));
}

#[test]
fn more_than_65536_anonymous_record_types_keep_their_field_names() {
    let owner = Retained::default();
    let list = |number: usize| vec![format!("field {number}")];
    let types: Vec<SqlType> =
        owner.enter(|| (0..70_000).map(|number| row_type(list(number))).collect());
    for (number, ty) in types.iter().enumerate() {
        assert_eq!(names(identifier(*ty)), Some(list(number).into()));
    }
    drop(owner);
    assert!(types.iter().all(|ty| names(identifier(*ty)).is_none()));
}
