//! A *code* is the compact form of a vector in an index entry. It gives a lower bound on the vector's
//! distance from any query, so a search fetches only the rows that may be among the nearest.
//!
//! ```text
//! code      form (1 byte) ‖ dimensions (4) ‖ error (4) ‖ body          numbers are little-endian
//! Levels    for each group of 64 elements: scale (4) ‖ 64 signed bytes  dense vectors
//! Elements  for each non-zero element: position (4) ‖ value (4)         sparse and short vectors
//! Bits      the bit string
//! ```
//!
//! For the cosine distance, the vector is first scaled to unit length. The *error* is at least the
//! distance between the vector and what the body describes: the taxicab distance for that metric, and
//! the Euclidean distance for the others. The bounds follow from the triangle inequality and the
//! Cauchy-Schwarz inequality. A code depends only on its vector, and is the same on every machine.
//!
//! One bit per dimension, as in RaBitQ, would make entries a seventh of the size. But such bounds
//! hold only with some probability, and depend on the centroid, so each split of a list would read
//! its rows.

use crate::kernels::{GROUP, GROUP_BYTES, Term, bit_counts, quantized_sum};
use crate::{Metric, Random, Vector};

/// Dense vectors of up to this many dimensions are stored exactly. They are often coordinates, whose
/// differences are too small for one byte.
const EXACT_DIMENSIONS_MAX: usize = 16;
/// The relative error that rounding can cause in the SQL functions and in the kernels.
const ROUNDING: f64 = 1e-4;
/// Beyond this norm and below its inverse, squares overflow or underflow in single precision.
const NORM_MAX: f64 = 1e15;
/// Sparse vectors of more dimensions all have the same point, so they stay in one list. Centroids say
/// too little about the rare elements that decide their distances.
const SPARSE_POINT_DIMENSIONS: usize = 1_024;
/// The most dimensions of the point of a bit string.
const BIT_POINT_DIMENSIONS: usize = 4_096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Levels = 0,
    Elements = 1,
    Bits = 2,
}

struct Code<'a> {
    form: Form,
    dimensions: usize,
    error: f64,
    body: &'a [u8],
}

impl Code<'_> {
    fn read(bytes: &[u8]) -> Option<Code<'_>> {
        let (form, bytes) = bytes.split_first()?;
        let (dimensions, bytes) = bytes.split_first_chunk()?;
        let (error, body) = bytes.split_first_chunk()?;
        Some(Code {
            form: *[Form::Levels, Form::Elements, Form::Bits].get(usize::from(*form))?,
            dimensions: u32::from_le_bytes(*dimensions) as usize,
            error: f32::from_le_bytes(*error).into(),
            body,
        })
    }

    fn elements(&self) -> impl Iterator<Item = (u32, f32)> {
        self.body.as_chunks::<8>().0.iter().map(|&[a, b, c, d, e, f, g, h]| {
            (u32::from_le_bytes([a, b, c, d]), f32::from_le_bytes([e, f, g, h]))
        })
    }
}

/// A vector in the form of its code, but not quantized.
enum Body {
    /// Padded with zeros to whole groups.
    Levels(Vec<f32>),
    Elements(Vec<(u32, f32)>),
    Bits(Vec<u8>),
}

/// A vector that is prepared to be encoded, or to be compared with codes.
pub struct Prepared {
    metric: Metric,
    dimensions: usize,
    body: Body,
    norm: f64,
    /// Whether the SQL functions may give distances that are far from the true ones.
    is_extreme: bool,
}

impl Prepared {
    /// Returns `None` for a zero vector and the cosine distance, which is then undefined.
    pub fn new(metric: Metric, vector: Vector<'_>) -> Option<Prepared> {
        let square = |value: f32| f64::from(value) * f64::from(value);
        let norm = f64::sqrt(match vector {
            Vector::Dense(values) => values.iter().map(|value| square(*value)).sum(),
            Vector::Sparse { elements, .. } => elements.iter().map(|one| square(one.1)).sum(),
            Vector::Bits { .. } => 1.0,
        });
        let is_cosine = metric == Metric::Cosine;
        if is_cosine && norm == 0.0 {
            return None;
        }
        let factor = if is_cosine { 1.0 / norm } else { 1.0 };
        let scaled = |value: &f32| (f64::from(*value) * factor) as f32;
        let body = match vector {
            Vector::Dense(values) if values.len() > EXACT_DIMENSIONS_MAX => {
                let mut values: Vec<f32> = values.iter().map(scaled).collect();
                values.resize(values.len().next_multiple_of(GROUP), 0.0);
                Body::Levels(values)
            }
            Vector::Dense(values) => Body::Elements((0..).zip(values.iter().map(scaled)).collect()),
            Vector::Sparse { elements, .. } => {
                Body::Elements(elements.iter().map(|(at, value)| (*at, scaled(value))).collect())
            }
            Vector::Bits { bytes, .. } => Body::Bits(bytes.to_vec()),
        };
        let is_extreme = norm > NORM_MAX || norm > 0.0 && norm < 1.0 / NORM_MAX;
        let dimensions = vector.dimensions();
        Some(Prepared { metric, dimensions, body, norm: norm * factor, is_extreme })
    }

    pub fn code(&self) -> Vec<u8> {
        let mut body = Vec::new();
        let (form, error) = match &self.body {
            Body::Levels(values) => (Form::Levels, self.quantize(values, &mut body)),
            Body::Elements(elements) => {
                for (position, value) in elements {
                    body.extend_from_slice(&position.to_le_bytes());
                    body.extend_from_slice(&value.to_le_bytes());
                }
                (Form::Elements, 0.0)
            }
            Body::Bits(bytes) => {
                body.extend_from_slice(bytes);
                (Form::Bits, 0.0)
            }
        };
        // The terms of an inner product can cancel, so its rounding error is relative to the norms.
        let rounding = if self.metric == Metric::InnerProduct { ROUNDING * self.norm } else { 0.0 };
        let error = if self.is_extreme { f32::INFINITY } else { (error + rounding) as f32 };
        let dimensions = (self.dimensions as u32).to_le_bytes();
        [&[form as u8][..], &dimensions, &error.to_le_bytes(), &body].concat()
    }

    /// Appends the groups of `values` to `body`, and returns the error.
    fn quantize(&self, values: &[f32], body: &mut Vec<u8>) -> f64 {
        let (mut squares, mut absolutes) = (0.0_f64, 0.0_f64);
        body.reserve(values.len() / GROUP * GROUP_BYTES);
        for group in values.as_chunks::<GROUP>().0 {
            let scale = group.iter().fold(0.0_f32, |most, value| value.abs().max(most)) / 127.0;
            body.extend_from_slice(&scale.to_le_bytes());
            let levels = group.map(|value| (value / scale + 0.5_f32.copysign(value)) as i8);
            body.extend_from_slice(&levels.map(|level| level as u8));
            for (value, level) in group.iter().zip(levels) {
                let difference = f64::from(*value) - f64::from(f32::from(level) * scale);
                squares += difference * difference;
                absolutes += difference.abs();
            }
        }
        (1.0 + ROUNDING) * if self.metric == Metric::Taxicab { absolutes } else { squares.sqrt() }
    }

    /// A number that is at most the result of the metric's SQL function for this vector and the vector
    /// of `code`. It is minus infinity if nothing is known, as for an empty code or other dimensions.
    pub fn lower_bound(&self, code: &[u8]) -> f64 {
        let code = Code::read(code).filter(|code| code.dimensions == self.dimensions);
        let bound = code.filter(|_| !self.is_extreme).and_then(|code| self.bound_of(&code));
        bound.filter(|bound| bound.is_finite()).unwrap_or(f64::NEG_INFINITY)
    }

    fn bound_of(&self, code: &Code<'_>) -> Option<f64> {
        let term = match self.metric {
            Metric::InnerProduct => Term::Product,
            Metric::Taxicab => Term::AbsoluteDifference,
            Metric::Euclidean | Metric::Cosine | Metric::Hamming | Metric::Jaccard => {
                Term::SquaredDifference
            }
        };
        let sum = match (&self.body, code.form) {
            (Body::Levels(values), Form::Levels) => quantized_sum(term, values, code.body).into(),
            (Body::Elements(elements), Form::Elements) => sparse_sum(term, elements, code),
            (Body::Bits(bytes), Form::Bits) => {
                let (both, either) = bit_counts(bytes, code.body);
                match self.metric {
                    Metric::Jaccard if both == 0 => 1.0,
                    Metric::Jaccard => 1.0 - f64::from(both) / f64::from(either),
                    _ => f64::from(either - both),
                }
            }
            _ => return None,
        };
        if !code.error.is_finite() || !sum.is_finite() {
            return None;
        }
        let least = |distance: f64| (distance * (1.0 - ROUNDING) - code.error).max(0.0);
        let underflow = 1.0 / NORM_MAX;
        Some(match self.metric {
            Metric::Euclidean => (least(sum.sqrt()) - underflow).max(0.0),
            Metric::Taxicab => least(sum),
            Metric::Cosine => (least(sum.sqrt()).powi(2) / 2.0 - ROUNDING / 10.0).max(0.0),
            Metric::InnerProduct => -sum - self.norm * code.error,
            Metric::Hamming | Metric::Jaccard => sum,
        })
    }
}

fn sparse_sum(term: Term, query: &[(u32, f32)], code: &Code<'_>) -> f64 {
    let of = |left: f32, right: f32| {
        let (left, right) = (f64::from(left), f64::from(right));
        match term {
            Term::SquaredDifference => (left - right) * (left - right),
            Term::AbsoluteDifference => (left - right).abs(),
            Term::Product => left * right,
        }
    };
    let (mut query, mut sum) = (query.iter().peekable(), 0.0);
    for (position, value) in code.elements() {
        while let Some((_, own)) = query.next_if(|own| own.0 < position) {
            sum += of(*own, 0.0);
        }
        sum += of(query.next_if(|own| own.0 == position).map_or(0.0, |own| own.1), value);
    }
    sum + query.map(|own| of(own.1, 0.0)).sum::<f64>()
}

/// The dense vector by which the entry with this code is assigned to a list. It is empty if the code is
/// not valid.
pub fn point(metric: Metric, code: &[u8]) -> Vec<f32> {
    let Some(code) = Code::read(code) else { return Vec::new() };
    let point = match code.form {
        Form::Levels => {
            let mut point = Vec::with_capacity(code.body.len());
            for [a, b, c, d, levels @ ..] in code.body.as_chunks::<GROUP_BYTES>().0 {
                let scale = f32::from_le_bytes([*a, *b, *c, *d]);
                point.extend(levels.iter().map(|level| f32::from(*level as i8) * scale));
            }
            point.truncate(code.dimensions);
            return point;
        }
        Form::Elements if code.dimensions > SPARSE_POINT_DIMENSIONS => vec![0.0],
        Form::Elements => hashed(code.elements(), code.dimensions, SPARSE_POINT_DIMENSIONS),
        Form::Bits => {
            let is_set = |at: &usize| code.body[at / 8] & (0x80 >> (at % 8)) != 0;
            let ones = (0..8 * code.body.len()).filter(is_set).map(|at| (at as u32, 1.0));
            hashed(ones, code.dimensions, BIT_POINT_DIMENSIONS)
        }
    };
    crate::portable::prepared(metric, &point).unwrap_or(point)
}

/// A dense vector of at most `most` dimensions. If the vector has more, each element is added to a
/// pseudo-random position with a pseudo-random sign, which roughly preserves inner products (feature
/// hashing; Weinberger and others 2009).
fn hashed(elements: impl Iterator<Item = (u32, f32)>, dimensions: usize, most: usize) -> Vec<f32> {
    let mut point = vec![0.0; dimensions.min(most)];
    for (position, value) in elements {
        let hash = Random(position.into()).next();
        let (position, value) = match dimensions <= most {
            true => (position as usize, value),
            false => ((hash >> 32) as usize % most, if hash & 1 == 0 { value } else { -value }),
        };
        if let Some(sum) = point.get_mut(position) {
            *sum += value;
        }
    }
    point
}
