//! The distances between two vectors or bit strings. Sums are in single precision, as in pgvector.

use types::bits::BitString;
use types::vector::{VectorType, data_error};
use types::{Datum, SqlResult};

use super::{check_same_dimensions, two_dense};
use crate::bodies::arguments::wrong_kind;
use crate::context::EvalContext;

/// The number of partial sums, which lets the compiler use SIMD instructions.
const LANES: usize = 8;

/// Sums `of` over the corresponding elements of two vectors. It must be zero for two zeros.
fn sum(arguments: &[Datum], of: impl Fn(f32, f32) -> f32) -> SqlResult<f64> {
    if let [Datum::SparseVector(left), Datum::SparseVector(right)] = arguments {
        check_same_dimensions(VectorType::Sparse, left.dimensions(), right.dimensions())?;
        return Ok(left.pairs(right).fold(0.0_f32, |sum, (_, a, b)| sum + of(a, b)).into());
    }
    let (_, left, right) = two_dense(arguments)?;
    let mut lanes = [0.0_f32; LANES];
    let (left_chunks, left_rest) = left.as_chunks::<LANES>();
    let (right_chunks, right_rest) = right.as_chunks::<LANES>();
    let rest = left_rest.iter().zip(right_rest);
    let rest: f32 = rest.map(|(left, right)| of(*left, *right)).sum();
    for (left, right) in left_chunks.iter().zip(right_chunks) {
        for lane in 0..LANES {
            lanes[lane] += of(left[lane], right[lane]);
        }
    }
    Ok((lanes.iter().sum::<f32>() + rest).into())
}

fn squared_distance(arguments: &[Datum]) -> SqlResult<f64> {
    sum(arguments, |left, right| (left - right) * (left - right))
}

fn product(arguments: &[Datum]) -> SqlResult<f64> {
    sum(arguments, |left, right| left * right)
}

/// Counts the bits that are set in `of` the corresponding bytes of two bit strings.
fn count_bits(arguments: &[Datum], of: impl Fn(u8, u8) -> u8) -> SqlResult<f64> {
    let [left, right]: [&BitString; 2] = match arguments {
        [Datum::Bits(left), Datum::Bits(right)] => [left, right],
        _ => return Err(wrong_kind("bit", &arguments[0])),
    };
    if left.len() != right.len() {
        return Err(data_error(format!(
            "different bit lengths {} and {}",
            left.len(),
            right.len()
        )));
    }
    let pairs = left.bytes().iter().zip(right.bytes());
    Ok(pairs.map(|(left, right)| of(*left, *right).count_ones()).sum::<u32>().into())
}

macro_rules! distances {
    ($($name:ident: |$arguments:ident| $body:expr;)*) => {$(
        pub(crate) fn $name(_: &dyn EvalContext, $arguments: &[Datum]) -> SqlResult<Datum> {
            Ok(Datum::Float8($body))
        }
    )*};
}

distances! {
    l2_distance: |pair| squared_distance(pair)?.sqrt();
    l2_squared_distance: |pair| squared_distance(pair)?;
    inner_product: |pair| product(pair)?;
    negative_inner_product: |pair| -product(pair)?;
    l1_distance: |pair| sum(pair, |left, right| (left - right).abs())?;
    cosine_distance: |pair| {
        let norms = sum(pair, |left, _| left * left)? * sum(pair, |_, right| right * right)?;
        // Rounding can push the similarity outside [-1, 1]. A zero vector gives NaN.
        let similarity = product(pair)? / norms.sqrt();
        if similarity.is_nan() { f64::NAN } else { 1.0 - similarity.clamp(-1.0, 1.0) }
    };
    spherical_distance: |pair| product(pair)?.clamp(-1.0, 1.0).acos() / std::f64::consts::PI;
    hamming_distance: |pair| count_bits(pair, |left, right| left ^ right)?;
    jaccard_distance: |pair| {
        let both = count_bits(pair, |left, right| left & right)?;
        1.0 - both / count_bits(pair, |left, right| left | right)?.max(1.0)
    };
}
