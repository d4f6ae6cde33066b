//! Chooses names for FROM items and their columns, so that the SQL generated from a bound tree
//! keeps its meaning after tables and columns were renamed or added.
//!
//! The name of a FROM item is unique within its query and the enclosing queries. A USING column
//! keeps its name, and both sides of the join must use that name for it. Other columns with the
//! same name get a numeric suffix.

use std::collections::{HashMap, HashSet};

use super::lower::Naming;
use super::tree::{FromItem, Join, Node, ORDINALITY, Query, Range, RangeColumn, Source, Tree};
use crate::names::MAXIMUM_NAME_BYTES;
use crate::{AttributeNumber, Catalog};

/// The current columns of a FROM item, as (number, name). A column that a join or a function result
/// gained after the tree was bound has number 0.
type Columns = Vec<(AttributeNumber, String)>;

pub(super) struct Aliases<'a> {
    tree: &'a Tree,
    catalog: &'a Catalog,
    /// True if the names go into a syntax tree that the binder will read. False if they are only
    /// displayed; they then follow PostgreSQL's output.
    is_executable: bool,
    /// Whether to add an alias (`USING (…) AS alias`) to a join that computes a USING column with a
    /// cast or a COALESCE. The alias can then qualify that column, so other columns with the same
    /// name need not be renamed.
    aliases_using: bool,
    using_aliases: HashMap<usize, String>,
    ranges: HashMap<usize, String>,
    columns: HashMap<(usize, AttributeNumber), String>,
    /// The column alias lists that must be printed.
    lists: HashMap<usize, Vec<String>>,
    /// The current columns of each join whose whole row is read and that has gained columns.
    widened_joins: HashMap<usize, Columns>,
    visible_ranges: Vec<String>,
    /// Names that are printed without a qualifier, and which no other column in scope may have.
    bare_names: Vec<String>,
}

/// The lengths that `visible_ranges` and `bare_names` had before a query was entered. They are used
/// to restore the two lists afterwards.
pub(super) struct Scope {
    visible_ranges: usize,
    bare_names: usize,
}

fn unique(name: &str, is_taken: impl Fn(&String) -> bool) -> String {
    let mut candidate = name.to_owned();
    let mut number = 0;
    while is_taken(&candidate) {
        limits::check();
        number += 1;
        let suffix = format!("_{number}");
        let stem = name.floor_char_boundary(MAXIMUM_NAME_BYTES - suffix.len());
        candidate = format!("{}{suffix}", &name[..stem]);
    }
    candidate
}

impl<'a> Aliases<'a> {
    /// Creates the aliases of `tree`. Pass `naming` if the names are for a syntax tree that the
    /// binder will read, or `None` if they are for display.
    pub fn new(tree: &'a Tree, catalog: &'a Catalog, naming: Option<Naming>) -> Aliases<'a> {
        Aliases {
            tree,
            catalog,
            is_executable: naming.is_some(),
            aliases_using: naming == Some(Naming::Pinned),
            using_aliases: HashMap::new(),
            ranges: HashMap::new(),
            columns: HashMap::new(),
            lists: HashMap::new(),
            widened_joins: HashMap::new(),
            visible_ranges: Vec::new(),
            bare_names: Vec::new(),
        }
    }

    pub fn reserve(&mut self, range_name: &str) {
        self.visible_ranges.push(range_name.to_owned());
    }

    /// The name chosen for the FROM item `range`. `None` for a join without an alias.
    pub fn range(&self, range: usize) -> Option<String> {
        self.ranges.get(&range).cloned()
    }

    pub fn using_alias(&self, range: usize) -> Option<String> {
        self.using_aliases.get(&range).cloned()
    }

    pub fn column(&self, range: usize, number: AttributeNumber) -> Option<String> {
        self.columns.get(&(range, number)).cloned()
    }

    /// The name of the column that a node reads, if it is a column reference.
    pub fn column_name(&self, node: &Node) -> Option<String> {
        match node {
            Node::Column { range, number } => self.column(*range, *number),
            Node::SystemColumn { name, .. } => Some(name.clone()),
            Node::OwnColumn { field, .. } => Some(self.tree.fields.get((*field)?)?.name.clone()),
            _ => None,
        }
    }

    pub fn column_list(&self, range: usize) -> Vec<String> {
        self.lists.get(&range).cloned().unwrap_or_default()
    }

    /// If the whole row of the join `range` is read, and the join has gained columns that this row
    /// must not show, returns all of its current columns.
    pub fn widened_join(&self, range: usize) -> Option<&Columns> {
        self.widened_joins.get(&range)
    }

    /// Chooses the names of the FROM items and columns of a query.
    pub fn enter(&mut self, query: &Query) -> Option<Scope> {
        let scope =
            Scope { visible_ranges: self.visible_ranges.len(), bare_names: self.bare_names.len() };
        let Some(select) = query.select() else { return Some(scope) };
        let mut has_bare_names = false;
        for item in select.items() {
            let range = self.tree.ranges.get(item.range)?;
            // Clear any column names that were chosen for this FROM item before. A subquery is
            // printed twice if it is also a sort key, so its items can be named twice.
            for column in &range.columns {
                self.columns.remove(&(item.range, column.number));
            }
            let name = match (&range.alias, &item.source) {
                (Some(name), _) | (None, Source::Cte(name)) => name,
                (None, Source::Join(join)) if join.computes_columns && self.aliases_using => {
                    let alias = unique("merged", |name| self.visible_ranges.contains(name));
                    self.reserve(&alias);
                    self.using_aliases.insert(item.range, alias);
                    continue;
                }
                (None, Source::Join(join)) => {
                    has_bare_names |= join.computes_columns;
                    continue;
                }
                (None, _) => &self.catalog.relation(range.relation)?.name,
            };
            // The generated syntax refers to a whole row by the FROM item's unqualified name. That
            // name must differ from all column names, or the binder would resolve it to the column.
            let is_bare = self.is_executable && range.reads_whole_row;
            let is_taken = |name: &String| {
                self.visible_ranges.contains(name) || is_bare && self.is_column_name(name)
            };
            // The syntax has no alias for EXCLUDED, even if an enclosing INSERT has one too.
            let is_excluded = query.excluded_range() == Some(item.range);
            let name = if is_excluded { name.clone() } else { unique(name, is_taken) };
            self.reserve(&name);
            self.ranges.insert(item.range, name);
        }
        // Collect in `reserved` the column names that are printed without a table qualifier. No
        // other column may be given one of these names. If the SQL is only displayed, `reserved`
        // holds just this query's names, as in PostgreSQL. If the SQL will be bound again, it also
        // holds the names of the enclosing queries.
        let first_bare = if self.is_executable { 0 } else { scope.bare_names };
        for item in &select.from {
            self.name_using_columns(item, &[], has_bare_names.then_some(first_bare))?;
        }
        let reserved = self.bare_names[first_bare..].to_vec();
        for item in &select.from {
            self.name_columns(item, &reserved)?;
        }
        Some(scope)
    }

    pub fn leave(&mut self, scope: Scope) {
        self.visible_ranges.truncate(scope.visible_ranges);
        self.bare_names.truncate(scope.bare_names);
    }

    fn is_column_name(&self, name: &str) -> bool {
        self.tree.ranges.iter().any(|range| {
            range.columns.iter().any(|column| column.name == name)
                || self
                    .catalog
                    .relation(range.relation)
                    .is_some_and(|one| one.column(name).is_some())
        })
    }

    fn name_using_columns(
        &mut self,
        item: &FromItem,
        above: &[String],
        first_bare: Option<usize>,
    ) -> Option<()> {
        limits::check();
        let Source::Join(join) = &item.source else { return Some(()) };
        let range = self.tree.ranges.get(item.range)?;
        let mut taken = above.to_vec();
        for (column, inputs) in range.columns.iter().zip(&join.inputs) {
            let is_merged = !inputs.contains(&0);
            let name = match self.column(item.range, column.number) {
                Some(forced) if is_merged || range.alias.is_none() => forced,
                None if is_merged => {
                    let bare = first_bare.map_or(&[][..], |first| &self.bare_names[first..]);
                    let name =
                        unique(&column.name, |name| taken.contains(name) || bare.contains(name));
                    self.bare_names.extend(first_bare.map(|_| name.clone()));
                    self.columns.insert((item.range, column.number), name.clone());
                    name
                }
                _ => continue,
            };
            for (side, number) in join.sides.iter().zip(inputs).filter(|input| *input.1 != 0) {
                self.columns.insert((side.range, *number), name.clone());
            }
            taken.push(name);
        }
        join.sides.iter().try_for_each(|side| self.name_using_columns(side, &taken, first_bare))
    }

    fn name_columns(&mut self, item: &FromItem, reserved: &[String]) -> Option<Columns> {
        limits::check();
        let range = self.tree.ranges.get(item.range)?;
        // Fast path for the common case, in which a table's columns keep their names. It matters
        // because this code runs during planning.
        if matches!(item.source, Source::Table { .. })
            && range.aliased_columns == 0
            && reserved.is_empty()
        {
            let live = self.catalog.relation(range.relation)?.live_columns();
            let named: Columns = live.map(|column| (column.number, column.name.clone())).collect();
            self.columns
                .extend(named.iter().map(|(number, name)| ((item.range, *number), name.clone())));
            return Some(named);
        }
        let stored = range.columns.iter().map(|column| (column.number, column.name.clone()));
        let natural: Columns = match (&item.source, range.relation) {
            (Source::Join(join), _) => self.join_columns(item.range, join, reserved)?,
            (_, 0) => self.derived_columns(range)?,
            (_, relation) => {
                let live = self.catalog.relation(relation)?.live_columns();
                let live = live.map(|column| (column.number, column.name.clone()));
                live.chain(stored.filter(|column| column.0 == ORDINALITY)).collect()
            }
        };
        let is_join = matches!(item.source, Source::Join(_));
        let mut named = match is_join && range.alias.is_none() {
            true => natural.clone(),
            false => self.distinct_names(item.range, range, &natural, reserved),
        };
        let always_lists = match item.source {
            Source::Functions { .. } => !item.source.is_json_table() || range.aliased_columns > 0,
            Source::Cte(_) | Source::Subquery(_) => range.aliased_columns > 0,
            Source::Table { .. } | Source::Join(_) | Source::RowVersion { .. } => false,
        };
        if always_lists || named != natural {
            // A function's result type may have gained columns after the query was bound. If the
            // SQL is only displayed, omit those columns, as PostgreSQL does.
            let omits_added =
                !self.is_executable && matches!(item.source, Source::Functions { .. });
            let last =
                range.columns.last().filter(|_| omits_added).map_or(ORDINALITY, |last| last.number);
            let added = named
                .iter()
                .rev()
                .take_while(|column| omits_added && !(1..=last).contains(&column.0));
            let listed = named[..named.len() - added.count()].iter();
            self.lists.insert(item.range, listed.map(|column| column.1.clone()).collect());
        }
        let has_added = named.iter().any(|column| column.0 == 0);
        if is_join && has_added && self.is_executable && range.reads_whole_row {
            self.widened_joins.insert(item.range, named.clone());
            named.retain(|column| column.0 != 0);
        }
        let known = named.iter().filter(|column| column.0 != 0);
        self.columns.extend(known.map(|(number, name)| ((item.range, *number), name.clone())));
        Some(named)
    }

    /// The columns of a FROM item that is not a relation. For a function that returns a composite
    /// type, these are the type's current fields.
    fn derived_columns(&self, range: &Range) -> Option<Columns> {
        let call = |column: &RangeColumn| column.field.map(|(call, _)| call);
        let field = |column: &RangeColumn| self.tree.fields.get(column.field?.1);
        let mut columns = Columns::new();
        for group in range.columns.chunk_by(|left, right| call(left) == call(right)) {
            let Some(first) = field(&group[0]) else {
                columns.extend(group.iter().map(|column| (column.number, column.name.clone())));
                continue;
            };
            for (name, ..) in crate::user_values::composite_fields(self.catalog, first.composite)? {
                let bound =
                    group.iter().find(|column| field(column).is_some_and(|one| one.name == name));
                columns.push((bound.map_or(0, |column| column.number), name));
            }
        }
        Some(columns)
    }

    fn join_columns(&mut self, range: usize, join: &Join, reserved: &[String]) -> Option<Columns> {
        let merged = (1..).take(join.merged()).map(|at| Some((at, self.column(range, at)?)));
        let mut columns: Columns = merged.collect::<Option<_>>()?;
        let mut reserved = reserved.to_vec();
        reserved.extend(columns.iter().map(|column| column.1.clone()));
        for (side, item) in join.sides.iter().enumerate() {
            let inputs = join.inputs.iter().zip(1..).filter(|(input, _)| input[side] != 0);
            let inputs: HashMap<_, _> =
                inputs.map(|(input, at)| (input[side], (input[1 - side], at))).collect();
            for (number, name) in self.name_columns(item, &reserved)? {
                let (other_side, own) = inputs.get(&number).copied().unwrap_or_default();
                columns.extend((other_side == 0).then_some((own, name)));
            }
        }
        Some(columns)
    }

    /// Makes the column names in `natural` distinct from each other and from the names in
    /// `reserved`. Columns that existed when the definition was bound are named first, so on a
    /// clash the column that was added later is renamed.
    fn distinct_names(
        &self,
        index: usize,
        range: &Range,
        natural: &Columns,
        reserved: &[String],
    ) -> Columns {
        let aliases = &range.columns[..range.aliased_columns.min(range.columns.len())];
        let forced = |number| {
            range
                .columns
                .iter()
                .find(|one| one.number == number)
                .and_then(|_| self.column(index, number))
        };
        let mut taken: HashSet<String> = reserved.iter().cloned().collect();
        taken.extend(natural.iter().filter_map(|column| forced(column.0)));
        let mut named = natural.clone();
        let (bound, added): (Vec<_>, Vec<_>) = named.iter_mut().partition(|column| column.0 != 0);
        for (number, name) in bound.into_iter().chain(added) {
            let alias = aliases.iter().find(|alias| alias.number == *number);
            let wanted = alias.map_or(&*name, |alias| &alias.name);
            *name = forced(*number).unwrap_or_else(|| unique(wanted, |name| taken.contains(name)));
            // Renaming a column would change the output of a whole-row reference, as in
            // `row_to_json(t)`. So if the query has such a reference, a later column may repeat
            // this column's name, unless the query reads a column by that name.
            let may_repeat = self.is_executable
                && range.reads_whole_row
                && !range.columns.iter().any(|column| column.is_read && column.name == *name);
            taken.extend((!may_repeat).then(|| name.clone()));
        }
        named
    }
}
