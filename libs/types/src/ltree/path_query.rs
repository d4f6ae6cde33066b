//! `lquery`: a pattern over the levels of a path, such as `Top.*{0,2}.sport*@.!football|tennis`.

use std::fmt;

use super::{LabelPattern, MAX_LEVELS, Reader, check_limit, labels};
use crate::{SqlError, SqlResult, sqlstate};

pub struct PathQuery<'a>(Vec<Level<'a>>);

struct Level<'a> {
    /// The label patterns that this level accepts, separated by `|` in the query. Empty for `*`,
    /// which accepts any label.
    alternatives: Vec<LabelPattern<'a>>,
    is_negated: bool,
    /// The minimum and maximum number of labels to match; `None` matches exactly one.
    count: Option<(usize, usize)>,
}

/// Parses the rest of a quantifier `{low,high}`, after its `{`.
fn bounds(reader: &mut Reader<'_>) -> SqlResult<(usize, usize)> {
    let number = |reader: &mut Reader<'_>, what| match reader.run(|next| next.is_ascii_digit()) {
        "" => Ok(None),
        digits => check_limit(what, digits.parse().unwrap_or(usize::MAX)).map(Some),
    };
    let low = number(reader, "lquery low limit")?;
    let high = match reader.take(',') {
        true => number(reader, "lquery high limit")?.unwrap_or(MAX_LEVELS),
        false => low.ok_or_else(|| reader.error())?,
    };
    let low = low.unwrap_or(0);
    if low > high {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "lquery syntax error")
            .detail(format!("Low limit ({low}) is greater than high limit ({high}).")));
    }
    if reader.take('}') { Ok((low, high)) } else { Err(reader.error()) }
}

impl<'a> PathQuery<'a> {
    pub fn parse(text: &'a str) -> SqlResult<PathQuery<'a>> {
        let mut reader = Reader { type_name: "lquery", text, rest: text };
        let mut levels = Vec::new();
        while levels.is_empty() || reader.take('.') {
            let is_star = reader.take('*');
            let is_negated = !is_star && reader.take('!');
            let mut alternatives = Vec::new();
            while !is_star && (alternatives.is_empty() || reader.take('|')) {
                alternatives.push(reader.pattern()?);
            }
            let count = if reader.take('{') {
                Some(bounds(&mut reader)?)
            } else {
                is_star.then_some((0, MAX_LEVELS))
            };
            levels.push(Level { alternatives, is_negated, count });
            check_limit("number of lquery items", levels.len())?;
        }
        reader.finish().map(|()| PathQuery(levels))
    }

    /// Whether `path` matches the pattern. The running time is proportional to the number of levels
    /// in the pattern multiplied by the number of labels in the path.
    pub fn matches(&self, path: &str) -> bool {
        let labels: Vec<&str> = labels(path).collect();
        // `reached` has one entry for each prefix of the path that matches the pattern's levels so
        // far. An entry is the prefix's number of labels. The entries are in ascending order.
        let mut reached = vec![0];
        for level in &self.0 {
            limits::check();
            let (low, high) = level.count.unwrap_or((1, 1));
            let fits = |label: &str| {
                level.alternatives.is_empty()
                    || level.alternatives.iter().any(|pattern| pattern.matches(label))
                        != level.is_negated
            };
            let (mut next, mut end) = (Vec::<usize>::new(), 0);
            for start in reached {
                end = usize::max(end, start);
                while end < labels.len().min(start + high) && fits(labels[end]) {
                    end += 1;
                }
                next.extend(next.last().map_or(0, |last| last + 1).max(start + low)..=end);
            }
            reached = next;
        }
        reached.last() == Some(&labels.len())
    }
}

impl fmt::Display for PathQuery<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, level) in self.0.iter().enumerate() {
            let is_star = level.alternatives.is_empty();
            out.write_str(if index > 0 { "." } else { "" })?;
            out.write_str(if is_star { "*" } else { "" })?;
            out.write_str(if level.is_negated { "!" } else { "" })?;
            for (index, pattern) in level.alternatives.iter().enumerate() {
                write!(out, "{}{pattern}", if index > 0 { "|" } else { "" })?;
            }
            match level.count {
                None => {}
                Some((0, MAX_LEVELS)) => out.write_str(if is_star { "" } else { "{,}" })?,
                Some((low, high)) if low == high => write!(out, "{{{low}}}")?,
                Some((0, high)) => write!(out, "{{,{high}}}")?,
                Some((low, MAX_LEVELS)) => write!(out, "{{{low},}}")?,
                Some((low, high)) => write!(out, "{{{low},{high}}}")?,
            }
        }
        Ok(())
    }
}
