//! What uses a function, an operator or a cast that a user made.

use catalog::{Column, ConstraintKind, Generated, IndexKey, Relation};
use types::{Oid, SqlResult};

use crate::analysis::{Analysis, Clause};
use crate::dependents::Object;
use crate::run::Run;

/// What is looked for in stored texts: those without its name need not be read.
struct Wanted<'a> {
    oid: Oid,
    name: &'a str,
}

impl Wanted<'_> {
    fn is_in(&self, analysis: &Analysis<'_, '_>) -> bool {
        analysis.routines.contains(&self.oid) || analysis.parts.contains(&self.oid)
    }
}

fn unasked(objects: Vec<Object>) -> Vec<(Object, bool)> {
    objects.into_iter().map(|object| (object, false)).collect()
}

impl Run<'_> {
    fn mentions(
        &self,
        table: Option<&Relation>,
        text: &str,
        wanted: &Wanted<'_>,
    ) -> SqlResult<bool> {
        if !text.contains(wanted.name) {
            return Ok(false);
        }
        let mut expr = self.stored_expression(text)?;
        let mut analysis = match table {
            Some(table) => Analysis::over(self, Clause::Query, table),
            None => Analysis::new(self, Clause::Query),
        };
        self.stored_text(|| analysis.expression(&mut expr))?;
        Ok(wanted.is_in(&analysis))
    }

    /// Relations and their parts whose texts mention it.
    fn mentioned_in_relations(
        &self,
        wanted: &Wanted<'_>,
        found: &mut Vec<Object>,
    ) -> SqlResult<()> {
        for relation in self.catalog.relations().filter(|relation| !relation.is_virtual()) {
            self.mentioned_in_table(relation, wanted, found)?;
            let triggers = relation.triggers.iter().filter(|known| known.function == wanted.oid);
            found.extend(triggers.map(|trigger| Object::Trigger(relation.oid, trigger.oid)));
            if let Some(view) = &relation.view
                && view.query.contains(wanted.name)
            {
                let mut query = self.stored_query(&view.query)?;
                let mut analysis = Analysis::new(self, Clause::Query);
                self.stored_text(|| analysis.query(&mut query))?;
                if wanted.is_in(&analysis) {
                    found.push(Object::Relation(relation.oid));
                }
            }
        }
        Ok(())
    }

    fn mentioned_in_table(
        &self,
        table: &Relation,
        wanted: &Wanted<'_>,
        found: &mut Vec<Object>,
    ) -> SqlResult<()> {
        let of_column = |column: &Column| match column.generated {
            Generated::No => Object::Default(table.oid, column.number),
            _ => Object::Column(table.oid, column.number),
        };
        for column in table.live_columns() {
            if let Some(text) = &column.default
                && self.mentions(Some(table), text, wanted)?
            {
                found.push(of_column(column));
            }
        }
        for constraint in &table.constraints {
            if let ConstraintKind::Check { sql, .. } = &constraint.kind
                && self.mentions(Some(table), sql, wanted)?
            {
                found.push(Object::Constraint(table.oid, constraint.oid));
            }
        }
        for index in &table.indexes {
            let keys = index.columns.iter().filter_map(|column| match &column.key {
                IndexKey::Expression { sql, .. } => Some(sql),
                IndexKey::Column(_) => None,
            });
            for text in keys.chain(&index.predicate) {
                if self.mentions(Some(table), text, wanted)? {
                    found.push(Object::Index(table.oid, index.oid));
                    break;
                }
            }
        }
        Ok(())
    }

    /// What uses the routine.
    pub fn on_routine(&self, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
        let Some(routine) = self.catalog.routine(oid).cloned() else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        self.mentioned_in_relations(&Wanted { oid, name: &routine.name }, &mut found)?;
        for user_type in self.catalog.user_types() {
            if let catalog::UserTypeKind::Domain { default, checks, .. } = &user_type.kind {
                for text in checks.iter().map(|(_, text)| text).chain(default) {
                    // VALUE has no meaning here, so that the text alone must do.
                    let call = self.qualified(routine.schema, &routine.name);
                    if text.contains(&format!("{call}(")) {
                        found.push(Object::Type(user_type.oid));
                        break;
                    }
                }
            }
        }
        for other in self.catalog.routines() {
            let in_aggregate =
                other.aggregate.iter().any(|parts| parts.functions().any(|f| f == oid));
            if in_aggregate || other.depends_on.contains(&oid) {
                found.push(Object::Routine(other.oid));
            }
        }
        let operators = self.catalog.operators().filter(|known| known.function == oid);
        found.extend(operators.map(|operator| Object::Operator(operator.oid)));
        let casts = self.catalog.casts().filter(|known| known.function == oid);
        found.extend(casts.map(|cast| Object::Cast(cast.oid)));
        let mut found = unasked(found);
        found.extend(self.policies_using(|policy| policy.routines.contains(&oid)));
        Ok(found)
    }

    /// What uses the operator.
    pub fn on_operator(&self, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
        let Some(operator) = self.catalog.operator(oid).cloned() else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        self.mentioned_in_relations(&Wanted { oid, name: &operator.name }, &mut found)?;
        let sorted = |parts: &catalog::AggregateParts| parts.sort_operator == oid;
        let aggregates =
            self.catalog.routines().filter(|known| known.aggregate.as_deref().is_some_and(sorted));
        found.extend(aggregates.map(|aggregate| Object::Routine(aggregate.oid)));
        Ok(unasked(found))
    }

    /// What uses the cast.
    pub fn on_cast(&self, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
        let mut found = Vec::new();
        self.mentioned_in_relations(&Wanted { oid, name: "::" }, &mut found)?;
        Ok(unasked(found))
    }

    /// Operators and casts of the types.
    pub fn operators_of_type(&self, types: &[Oid]) -> Vec<(Object, bool)> {
        let operators = self.catalog.operators().filter(|known| {
            [known.left, known.right, known.result].iter().any(|ty| types.contains(ty))
        });
        let mut found: Vec<Object> =
            operators.map(|operator| Object::Operator(operator.oid)).collect();
        let casts = self
            .catalog
            .casts()
            .filter(|known| types.contains(&known.source) || types.contains(&known.target));
        found.extend(casts.map(|cast| Object::Cast(cast.oid)));
        unasked(found)
    }
}
