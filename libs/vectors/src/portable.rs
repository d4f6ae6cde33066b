//! Distances whose rounding is the same on every machine.
//!
//! In an index with fixed centroids, a writer finds a row's entry by computing its list again. So
//! stored indexes depend on every bit of these results.

use crate::Metric;

/// Scales `vector` to unit length if the metric is angular. Returns `None` if its norm is then zero or
/// not finite.
pub fn prepared(metric: Metric, vector: &[f32]) -> Option<Vec<f32>> {
    if !metric.is_angular() {
        return Some(vector.to_vec());
    }
    let norm = sum(vector, vector, |left, right| left * right).sqrt();
    let has_direction = norm > 0.0 && norm.is_finite();
    has_direction.then(|| vector.iter().map(|value| value / norm).collect())
}

/// The position of the centroid that is nearest to a prepared vector. The first wins a tie.
///
/// The inner product is no distance, so its lists are formed by Euclidean distance. Vectors that are
/// close in that sense have similar inner products with any query.
pub fn nearest<'c>(
    metric: Metric,
    centroids: impl Iterator<Item = &'c [f32]>,
    vector: &[f32],
) -> Option<usize> {
    let mut best: Option<(usize, f32)> = None;
    for (position, centroid) in centroids.enumerate() {
        let distance = distance(metric, vector, centroid);
        if best.is_none_or(|known| distance < known.1) {
            best = Some((position, distance));
        }
    }
    best.map(|(position, _)| position)
}

fn distance(metric: Metric, left: &[f32], right: &[f32]) -> f32 {
    match metric {
        Metric::Euclidean | Metric::InnerProduct | Metric::Hamming => {
            sum(left, right, |left, right| (left - right) * (left - right))
        }
        Metric::Taxicab => sum(left, right, |left, right| (left - right).abs()),
        Metric::Cosine | Metric::Jaccard => -sum(left, right, |left, right| left * right),
    }
}

/// Sums `term` over corresponding elements, using eight partial sums that are combined in a fixed
/// order.
fn sum(left: &[f32], right: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let mut lanes = [0.0_f32; 8];
    let (left_parts, left_rest) = left.as_chunks::<8>();
    let (right_parts, right_rest) = right.as_chunks::<8>();
    let rest: f32 = left_rest.iter().zip(right_rest).map(|(a, b)| term(*a, *b)).sum();
    for (left, right) in left_parts.iter().zip(right_parts) {
        for lane in 0..8 {
            lanes[lane] += term(left[lane], right[lane]);
        }
    }
    lanes.iter().sum::<f32>() + rest
}
