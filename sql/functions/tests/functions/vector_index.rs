//! The operator classes of vector indexes.

use functions::vector_index::{CLASSES, VectorClass};
use vectors::Metric;

#[test]
fn vector_class_names_the_function_of_its_operator() {
    for class in CLASSES {
        let name = match class.metric {
            Metric::Euclidean => "<->",
            Metric::InnerProduct => "<#>",
            Metric::Cosine => "<=>",
            Metric::Taxicab => "<+>",
            Metric::Hamming => "<~>",
            Metric::Jaccard => "<%>",
        };
        let operators = functions::tables::operators_named(name);
        let operator = operators.iter().find(|operator| operator.left == class.type_oid);
        assert_eq!(operator.map(|found| found.function), Some(class.function), "{class:?}");
    }
    assert_eq!(VectorClass::named("vector_ops"), None);
}
