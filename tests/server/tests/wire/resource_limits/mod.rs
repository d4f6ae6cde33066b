//! No statement can crash a node: long keys, deep recursion, large allocations and long loops give
//! a result or an error.

mod interrupts;
mod keys;
mod memory;
mod parsers;
mod recursion;

/// Joins the strings `item(1)` to `item(count)` with `separator`.
fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect::<Vec<_>>().join(separator)
}

/// Encloses `inner` in `depth` copies of `open` and of `close`.
fn nested(depth: usize, open: &str, inner: &str, close: &str) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}
