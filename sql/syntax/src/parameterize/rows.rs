//! Gives the literals in each column of `INSERT … VALUES` one kind, so that a pattern does not depend
//! on which rows have a whole number, NULL, TRUE or FALSE.

use super::{Kind, Pattern};

/// A literal that is a whole item of a row.
struct Item {
    column: usize,
    /// The position among the pattern's constants.
    position: usize,
    /// The offset of its kind in the pattern's key.
    offset: usize,
}

/// Follows the tokens of an INSERT.
#[derive(Default)]
pub(super) struct Rows {
    depth: usize,
    follows_values: bool,
    column: usize,
    items: Vec<Item>,
}

impl Rows {
    /// Takes each token that is not a constant.
    pub fn advance(&mut self, token: &str) {
        match (token, self.depth) {
            ("(", 0) => (self.depth, self.column) = (1, 0),
            ("(" | "[", _) => self.depth += 1,
            (")" | "]", _) => self.depth = self.depth.saturating_sub(1),
            (",", 0) => {}
            (",", 1) => self.column += 1,
            (_, 0) => self.follows_values = token.eq_ignore_ascii_case("values"),
            _ => {}
        }
    }

    /// Whether the next token is directly in a row.
    pub fn is_in_row(&self) -> bool {
        self.follows_values && self.depth == 1
    }

    pub fn add(&mut self, position: usize, offset: usize) {
        self.items.push(Item { column: self.column, position, offset });
    }

    /// Gives each number and each NULL the widest kind in its column.
    pub fn widen(&self, pattern: &mut Pattern<'_>) {
        const BY_WIDTH: [Kind; 5] =
            [Kind::String, Kind::Bool, Kind::Int4, Kind::Int8, Kind::Numeric];
        let mut widest = vec![0; self.items.iter().map(|item| item.column + 1).max().unwrap_or(0)];
        for item in &self.items {
            let kind = pattern.constants[item.position].kind;
            let width = BY_WIDTH.iter().position(|one| *one == kind).unwrap_or(0);
            widest[item.column] = widest[item.column].max(width);
        }
        for item in &self.items {
            let (constant, kind) =
                (&mut pattern.constants[item.position], BY_WIDTH[widest[item.column]]);
            let may_widen = constant.is_null() || matches!(constant.kind, Kind::Int4 | Kind::Int8);
            if may_widen && constant.kind != kind {
                (constant.kind, constant.is_widened) = (kind, true);
                pattern.key.replace_range(item.offset..=item.offset, kind.letter());
            }
        }
    }
}
