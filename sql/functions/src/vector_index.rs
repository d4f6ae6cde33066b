//! The operator classes of approximate indexes on vectors (`USING ivfflat`, `USING hnsw`), as
//! pgvector names them.

use types::{Datum, Oid, oid};
pub use vectors::Metric;
use vectors::Vector;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VectorClass {
    pub name: &'static str,
    pub type_oid: Oid,
    pub metric: Metric,
    /// The OID of the distance function by which the index orders rows.
    pub function: Oid,
}

const fn class(name: &'static str, type_oid: Oid, metric: Metric, function: Oid) -> VectorClass {
    VectorClass { name, type_oid, metric, function }
}

pub const CLASSES: [VectorClass; 14] = [
    VectorClass::DEFAULT,
    class("vector_cosine_ops", oid::VECTOR, Metric::Cosine, 9812),
    class("vector_l1_ops", oid::VECTOR, Metric::Taxicab, 9813),
    class("vector_ip_ops", oid::VECTOR, Metric::InnerProduct, 9815),
    class("halfvec_l2_ops", oid::HALFVEC, Metric::Euclidean, 15_710),
    class("halfvec_cosine_ops", oid::HALFVEC, Metric::Cosine, 15_712),
    class("halfvec_l1_ops", oid::HALFVEC, Metric::Taxicab, 15_713),
    class("halfvec_ip_ops", oid::HALFVEC, Metric::InnerProduct, 15_715),
    class("sparsevec_l2_ops", oid::SPARSEVEC, Metric::Euclidean, 15_760),
    class("sparsevec_cosine_ops", oid::SPARSEVEC, Metric::Cosine, 15_762),
    class("sparsevec_l1_ops", oid::SPARSEVEC, Metric::Taxicab, 15_763),
    class("sparsevec_ip_ops", oid::SPARSEVEC, Metric::InnerProduct, 15_765),
    class("bit_hamming_ops", oid::BIT, Metric::Hamming, 15_800),
    class("bit_jaccard_ops", oid::BIT, Metric::Jaccard, 15_801),
];

impl VectorClass {
    /// The default class of `ivfflat`. `hnsw` has none.
    pub const DEFAULT: VectorClass = class("vector_l2_ops", oid::VECTOR, Metric::Euclidean, 9810);

    pub fn named(name: &str) -> Option<VectorClass> {
        CLASSES.into_iter().find(|class| class.name == name)
    }

    /// Whether `ivfflat` has this class. `hnsw` has all.
    pub fn is_in_ivfflat(self) -> bool {
        self.type_oid != oid::SPARSEVEC && !matches!(self.metric, Metric::Taxicab | Metric::Jaccard)
    }
}

/// The elements of a value of an indexable type. Returns `None` for NULL.
pub fn as_vector(value: &Datum) -> Option<Vector<'_>> {
    match value {
        Datum::Vector(values) | Datum::HalfVector(values) => Some(Vector::Dense(values)),
        Datum::SparseVector(vector) => {
            Some(Vector::Sparse { dimensions: vector.dimensions(), elements: vector.elements() })
        }
        Datum::Bits(bits) => Some(Vector::Bits { length: bits.len(), bytes: bits.bytes() }),
        _ => None,
    }
}
