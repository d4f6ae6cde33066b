//! The places in descriptors that hold an expression or a query.
//!
//! Dependency tracking, renames and format migration all use this list. [`stored_in`] and
//! [`texts_mut`] visit the places in the same order.

use types::{Oid, SqlType};

use crate::{
    AttributeNumber, Catalog, ConstraintKind, Descriptor, IndexKey, Relation, Routine,
    UserTypeKind, publications,
};

/// Where in a catalog object a stored expression or query is kept, for example in a column's
/// default or a CHECK constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    Default(AttributeNumber),
    Generated(AttributeNumber),
    Check(Oid),
    Index(Oid),
    PartitionKey,
    Trigger(Oid),
    View,
    Policy(Oid),
    DomainDefault,
    /// A domain's check constraint, identified by its position in the domain's list of checks.
    DomainCheck(usize),
    Statistics,
    Routine,
    /// The WHERE clause of a table in a publication.
    RowFilter,
}

/// What a stored expression or query is used for, such as a column default. The usage decides which
/// names it can refer to, its result type and the constructs that it may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Default(SqlType),
    Generated(SqlType),
    /// The USING clause of ALTER COLUMN TYPE.
    Transform(SqlType),
    Check,
    /// A domain's check constraint. Holds the type of `VALUE`.
    DomainCheck(SqlType),
    IndexKey,
    IndexPredicate,
    PartitionKey,
    Trigger,
    Policy,
    /// An expression of any type over a row of the table that the definition belongs to.
    Expression,
    Query,
}

/// The relation or routine whose columns or arguments a stored expression may refer to.
#[derive(Clone, Copy)]
pub enum Owner<'a> {
    None,
    Relation(&'a Relation),
    Routine(&'a Routine),
}

impl<'a> Owner<'a> {
    pub fn relation(self) -> Option<&'a Relation> {
        match self {
            Owner::Relation(relation) => Some(relation),
            Owner::None | Owner::Routine(_) => None,
        }
    }
}

/// One stored expression or query in the catalog, such as a column default or a view's query, and
/// where it is stored.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    pub descriptor: Oid,
    pub site: Site,
    pub usage: Usage,
    pub owner: Owner<'a>,
    pub text: &'a str,
}

pub fn all_stored(catalog: &Catalog) -> impl Iterator<Item = Stored<'_>> {
    let relations = catalog.relations().filter(|one| !one.is_virtual()).map(|one| one.oid);
    relations
        .chain(catalog.all_row_security().map(|one| one.oid))
        .chain(catalog.extended_statistics().map(|one| one.oid))
        .chain(catalog.user_types().map(|one| one.oid))
        .chain(catalog.routines().map(|one| one.oid))
        .chain(publications::all_members(catalog).map(|one| one.oid))
        .flat_map(|descriptor| stored_in(catalog, descriptor))
}

pub fn stored_in<'a>(catalog: &'a Catalog, descriptor: Oid) -> Vec<Stored<'a>> {
    if let Some(relation) = catalog.relation(descriptor) {
        return stored_in_relation(relation);
    }
    let mut found = Vec::new();
    let mut add = |site, usage, owner, text: Option<&'a String>| {
        found.extend(text.map(|text| Stored { descriptor, site, usage, owner, text }));
    };
    if let Some(user_type) = catalog.user_type(descriptor) {
        if let UserTypeKind::Domain { base, modifier, default, checks, .. } = &user_type.kind {
            let base = SqlType::with_modifier(*base, *modifier);
            add(Site::DomainDefault, Usage::Default(base), Owner::None, default.as_ref());
            for (position, (_, check)) in checks.iter().enumerate() {
                add(
                    Site::DomainCheck(position),
                    Usage::DomainCheck(base),
                    Owner::None,
                    Some(check),
                );
            }
        }
    } else if let Some(statistics) = catalog.statistics(descriptor)
        && let Some(table) = catalog.relation(statistics.table)
    {
        for text in &statistics.expressions {
            add(Site::Statistics, Usage::IndexKey, Owner::Relation(table), Some(text));
        }
    } else if let Some(routine) = catalog.routine(descriptor) {
        for argument in &routine.arguments {
            let usage = Usage::Default(SqlType::new(argument.type_oid));
            add(Site::Routine, usage, Owner::None, argument.default.as_ref());
        }
        let body = routine.standard_body.map(|_| &routine.body);
        add(Site::Routine, Usage::Query, Owner::Routine(routine), body);
    } else if let Some(security) = catalog.row_security_by_oid(descriptor)
        && let Some(table) = catalog.relation(security.table)
    {
        for policy in &security.policies {
            for text in [&policy.using, &policy.check] {
                add(Site::Policy(policy.oid), Usage::Policy, Owner::Relation(table), text.as_ref());
            }
        }
    } else if let Some(member) = publications::member_by_oid(catalog, descriptor)
        && let Some(table) = catalog.relation(member.object)
    {
        let condition = member.filter.as_ref().map(|filter| &filter.condition);
        add(Site::RowFilter, Usage::Check, Owner::Relation(table), condition);
    }
    found
}

pub fn stored_in_relation<'a>(relation: &'a Relation) -> Vec<Stored<'a>> {
    let (descriptor, owner) = (relation.oid, Owner::Relation(relation));
    let mut found = Vec::new();
    let mut add = |site, usage, text: Option<&'a String>| {
        found.extend(text.map(|text| Stored { descriptor, site, usage, owner, text }));
    };
    let key_text = |key: &'a IndexKey| match key {
        IndexKey::Expression { sql, .. } => Some(sql),
        IndexKey::Column(_) => None,
    };
    for column in relation.live_columns() {
        let ty = SqlType::with_modifier(column.type_oid, column.modifier);
        let (site, usage) = match column.is_generated() {
            true => (Site::Generated(column.number), Usage::Generated(ty)),
            false => (Site::Default(column.number), Usage::Default(ty)),
        };
        add(site, usage, column.default.as_ref());
    }
    for constraint in &relation.constraints {
        if let ConstraintKind::Check { sql, .. } = &constraint.kind {
            add(Site::Check(constraint.oid), Usage::Check, Some(sql));
        }
    }
    for index in &relation.indexes {
        for column in &index.columns {
            add(Site::Index(index.oid), Usage::IndexKey, key_text(&column.key));
        }
        add(Site::Index(index.oid), Usage::IndexPredicate, index.predicate.as_ref());
    }
    for part in relation.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
        add(Site::PartitionKey, Usage::PartitionKey, key_text(&part.key));
    }
    for trigger in &relation.triggers {
        add(Site::Trigger(trigger.oid), Usage::Trigger, trigger.when.as_ref());
    }
    add(Site::View, Usage::Query, relation.view.as_ref().map(|view| &view.query));
    found
}

pub fn texts_mut(descriptor: &mut Descriptor) -> Vec<&mut String> {
    let mut texts = Vec::new();
    if let Descriptor::Relation(relation) = descriptor {
        return relation_texts_mut(relation);
    } else if let Descriptor::Type(user_type) = descriptor {
        if let UserTypeKind::Domain { default, checks, .. } = &mut user_type.kind {
            texts.extend(default.iter_mut().chain(checks.iter_mut().map(|check| &mut check.1)));
        }
    } else if let Descriptor::Statistics(statistics) = descriptor {
        texts.extend(&mut statistics.expressions);
    } else if let Descriptor::Routine(routine) = descriptor {
        texts.extend(routine.arguments.iter_mut().filter_map(|one| one.default.as_mut()));
        texts.extend(routine.standard_body.and(Some(&mut routine.body)));
    } else if let Descriptor::RowSecurity(security) = descriptor {
        for policy in &mut security.policies {
            texts.extend(policy.using.iter_mut().chain(&mut policy.check));
        }
    } else if let Descriptor::PublicationMember(member) = descriptor {
        texts.extend(member.filter.as_mut().map(|filter| &mut filter.condition));
    }
    texts
}

fn relation_texts_mut(relation: &mut Relation) -> Vec<&mut String> {
    fn key_text(key: &mut IndexKey) -> Option<&mut String> {
        match key {
            IndexKey::Expression { sql, .. } => Some(sql),
            IndexKey::Column(_) => None,
        }
    }
    let columns = relation.columns.iter_mut().filter(|column| !column.dropped);
    let mut texts: Vec<_> = columns.filter_map(|column| column.default.as_mut()).collect();
    for constraint in &mut relation.constraints {
        if let ConstraintKind::Check { sql, .. } = &mut constraint.kind {
            texts.push(sql);
        }
    }
    for index in &mut relation.indexes {
        texts.extend(index.columns.iter_mut().filter_map(|column| key_text(&mut column.key)));
        texts.extend(&mut index.predicate);
    }
    let parts = relation.partitioning.iter_mut().flat_map(|partitioning| &mut partitioning.keys);
    texts.extend(parts.filter_map(|part| key_text(&mut part.key)));
    texts.extend(relation.triggers.iter_mut().filter_map(|trigger| trigger.when.as_mut()));
    texts.extend(relation.view.as_mut().map(|view| &mut view.query));
    texts
}
