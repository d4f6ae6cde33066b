//! Decoders and value parsers on random input.

mod stored;
mod values;
