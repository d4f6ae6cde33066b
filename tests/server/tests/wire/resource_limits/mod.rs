//! No statement can crash a node: long keys, deep recursion, large allocations and long loops give
//! a result or an error.

mod interrupts;
mod keys;
mod memory;
mod recursion;

/// `item(1)` to `item(count)`, joined.
fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect::<Vec<_>>().join(separator)
}

/// `inner`, wrapped `depth` times.
fn nested(depth: usize, open: &str, inner: &str, close: &str) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}
