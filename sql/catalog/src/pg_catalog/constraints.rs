//! `pg_constraint`, `pg_sequence`, `pg_description`, `pg_seclabel`.

use types::{Datum, Oid, Row, oid};

use crate::descriptor::{
    Constraint, ConstraintKind, ForeignKey, ReferentialAction, Relation, UserTypeKind,
};
use crate::facts::text;
use crate::pg_catalog::routines::{AVAILABLE_EXTENSIONS, PLPGSQL_EXTENSION};
use crate::scope::{Scope, array, int2_array, letter, opt_text, part_oid};
use crate::triggers::Trigger;

/// The OIDs of system catalogs, by which `pg_depend` and `pg_description` classify objects.
pub const ACCESS_METHOD_CATALOG: Oid = 2_601;
pub const CLASS_CATALOG: Oid = 1_259;
pub const CONSTRAINT_CATALOG: Oid = 2_606;
pub const ATTRDEF_CATALOG: Oid = 2_604;
pub const REWRITE_CATALOG: Oid = 2_618;
pub const NAMESPACE_CATALOG: Oid = 2_615;
pub const TYPE_CATALOG: Oid = 1_247;
pub const PROC_CATALOG: Oid = 1_255;
pub const OPERATOR_CATALOG: Oid = 2_617;
pub const CAST_CATALOG: Oid = 2_605;
pub const TRIGGER_CATALOG: Oid = 2_620;
pub const STATISTICS_CATALOG: Oid = 3_381;
pub const POLICY_CATALOG: Oid = 3_256;
pub const DATABASE_CATALOG: Oid = 1_262;
pub const AUTHID_CATALOG: Oid = 1_260;
pub const EXTENSION_CATALOG: Oid = 3_079;

pub fn action_letter(action: ReferentialAction) -> char {
    match action {
        ReferentialAction::NoAction => 'a',
        ReferentialAction::Restrict => 'r',
        ReferentialAction::Cascade => 'c',
        ReferentialAction::SetNull => 'n',
        ReferentialAction::SetDefault => 'd',
    }
}

struct Parts<'a> {
    kind: char,
    index: Oid,
    key: Datum,
    foreign: Option<&'a ForeignKey>,
    no_inherit: bool,
    text: Option<&'a str>,
}

fn parts<'a>(relation: &Relation, constraint: &'a Constraint) -> Parts<'a> {
    let index_key = |oid: Oid| {
        let numbers: Vec<i16> = relation.index_by_oid(oid).map_or_else(Vec::new, |index| {
            index
                .columns
                .iter()
                .map(|column| match column.key {
                    crate::descriptor::IndexKey::Column(number) => number,
                    crate::descriptor::IndexKey::Expression { .. } => 0,
                })
                .collect()
        });
        int2_array(&numbers)
    };
    match &constraint.kind {
        ConstraintKind::Check { sql, columns, no_inherit } => Parts {
            kind: 'c',
            index: 0,
            key: if columns.is_empty() { Datum::Null } else { int2_array(columns) },
            foreign: None,
            no_inherit: *no_inherit,
            text: Some(sql),
        },
        ConstraintKind::PrimaryKey { index } => Parts {
            kind: 'p',
            index: *index,
            key: index_key(*index),
            foreign: None,
            no_inherit: true,
            text: None,
        },
        ConstraintKind::Unique { index } => Parts {
            kind: 'u',
            index: *index,
            key: index_key(*index),
            foreign: None,
            no_inherit: true,
            text: None,
        },
        ConstraintKind::Exclude(exclusion) => Parts {
            kind: 'x',
            index: exclusion.index,
            key: index_key(exclusion.index),
            foreign: None,
            no_inherit: true,
            text: None,
        },
        ConstraintKind::ForeignKey(key) => Parts {
            kind: 'f',
            index: key.parent_index,
            key: int2_array(&key.columns),
            foreign: Some(key),
            no_inherit: true,
            text: None,
        },
    }
}

fn equality_operators(scope: &Scope<'_>, relation: &Relation, numbers: &[i16]) -> Datum {
    let operator = |number: &i16| {
        let type_oid = relation.column_by_number(*number).map_or(0, |column| column.type_oid);
        let base = match functions::type_catalog::base_type(scope.catalog, type_oid) {
            oid::VARCHAR => oid::TEXT,
            base => base,
        };
        functions::tables::operators_named("=")
            .iter()
            .find(|operator| operator.left == base && operator.right == base)
            .map_or(0, |operator| operator.oid)
    };
    array(oid::OID, numbers.iter().map(|number| Datum::Oid(operator(number))).collect())
}

fn exclusion_operators(scope: &Scope<'_>, relation: &Relation, constraint: &Constraint) -> Datum {
    let ConstraintKind::Exclude(exclusion) = &constraint.kind else { return Datum::Null };
    let Some(index) = relation.index_by_oid(exclusion.index) else { return Datum::Null };
    let mut elements: Vec<&(u16, String)> = exclusion.elements.iter().collect();
    elements.sort();
    let operators = elements.into_iter().zip(&index.columns).map(|((_, operator), column)| {
        let type_oid = match &column.key {
            crate::descriptor::IndexKey::Column(number) => {
                relation.column_by_number(*number).map_or(0, |column| column.type_oid)
            }
            crate::descriptor::IndexKey::Expression { type_oid, .. } => *type_oid,
        };
        let found = functions::resolve_operator(scope.catalog, operator, Some(type_oid), type_oid);
        Datum::Oid(found.map_or(0, |found| found.definition.oid))
    });
    array(oid::OID, operators.collect())
}

fn constraint_row(scope: &Scope<'_>, relation: &Relation, constraint: &Constraint) -> Row {
    let parts = parts(relation, constraint);
    let foreign = parts.foreign;
    let action = |pick: fn(&ForeignKey) -> ReferentialAction| {
        letter(foreign.map_or(' ', |key| action_letter(pick(key))))
    };
    let of_parent = relation.parent_object(constraint.oid);
    let is_check = matches!(constraint.kind, ConstraintKind::Check { .. });
    let operators =
        || foreign.map_or(Datum::Null, |key| equality_operators(scope, relation, &key.columns));
    vec![
        Datum::Oid(constraint.oid),
        text(&constraint.name),
        Datum::Oid(relation.schema),
        letter(parts.kind),
        Datum::Bool(constraint.deferrable),
        Datum::Bool(constraint.initially_deferred),
        Datum::Bool(constraint.validated),
        Datum::Oid(relation.oid),
        Datum::Oid(0),
        Datum::Oid(parts.index),
        Datum::Oid(of_parent.filter(|_| !is_check).unwrap_or(0)),
        Datum::Oid(foreign.map_or(0, |key| key.parent)),
        action(|key| key.on_update),
        action(|key| key.on_delete),
        letter(match foreign {
            None => ' ',
            Some(key) if key.match_full => 'f',
            Some(_) => 's',
        }),
        Datum::Bool(relation.is_local_constraint(constraint.oid)),
        Datum::Int2(scope.catalog.constraint_parents(relation, constraint).len() as i16),
        Datum::Bool(parts.no_inherit && (is_check || of_parent.is_none())),
        parts.key,
        foreign.map_or(Datum::Null, |key| int2_array(&key.parent_columns)),
        operators(),
        operators(),
        operators(),
        match foreign {
            Some(key) if !key.delete_set_columns.is_empty() => int2_array(&key.delete_set_columns),
            _ => Datum::Null,
        },
        exclusion_operators(scope, relation, constraint),
        opt_text(parts.text),
    ]
}

fn trigger_constraint_row(relation: &Relation, trigger: &Trigger, oid: Oid) -> Row {
    let mut row = vec![
        Datum::Oid(oid),
        text(&trigger.name),
        Datum::Oid(relation.schema),
        letter('t'),
        Datum::Bool(trigger.deferrable),
        Datum::Bool(trigger.initially_deferred()),
        Datum::Bool(true),
        Datum::Oid(relation.oid),
    ];
    // It has no domain, index, parent, referenced table, actions, columns or expression.
    row.extend(vec![Datum::Oid(0); 4]);
    row.extend(vec![letter(' '); 3]);
    row.extend([Datum::Bool(true), Datum::Int2(0), Datum::Bool(true)]);
    row.extend(vec![Datum::Null; 8]);
    row
}

pub fn pg_constraint(scope: &Scope<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    let wanted = scope.equal_oid("oid");
    for relation in scope.relations() {
        for constraint in &relation.constraints {
            if wanted.is_none_or(|wanted| wanted == constraint.oid) {
                rows.push(constraint_row(scope, relation, constraint));
            }
        }
        for trigger in &relation.triggers {
            let oid = trigger.constraint_oid().filter(|oid| wanted.is_none_or(|one| one == *oid));
            rows.extend(oid.map(|oid| trigger_constraint_row(relation, trigger, oid)));
        }
    }
    for user_type in scope.user_types() {
        let UserTypeKind::Domain { checks, .. } = &user_type.kind else { continue };
        for ((name, sql), part) in checks.iter().zip(0..) {
            let no = || Datum::Null;
            rows.push(vec![
                Datum::Oid(part_oid(user_type.oid, part)),
                text(name),
                Datum::Oid(user_type.schema),
                letter('c'),
                Datum::Bool(false),
                Datum::Bool(false),
                Datum::Bool(!user_type.unvalidated.contains(name)),
                Datum::Oid(0),
                Datum::Oid(user_type.oid),
                Datum::Oid(0),
                Datum::Oid(0),
                Datum::Oid(0),
                letter(' '),
                letter(' '),
                letter(' '),
                Datum::Bool(true),
                Datum::Int2(0),
                Datum::Bool(false),
                no(),
                no(),
                no(),
                no(),
                no(),
                no(),
                no(),
                text(sql),
            ]);
        }
    }
    rows
}

pub fn pg_sequence(scope: &Scope<'_>) -> Vec<Row> {
    scope
        .relations()
        .filter_map(|relation| {
            let sequence = relation.sequence.as_ref()?;
            Some(vec![
                Datum::Oid(relation.oid),
                Datum::Oid(sequence.type_oid),
                Datum::Int8(sequence.start),
                Datum::Int8(sequence.increment),
                Datum::Int8(sequence.maximum),
                Datum::Int8(sequence.minimum),
                Datum::Int8(sequence.cache),
                Datum::Bool(sequence.cycle),
            ])
        })
        .collect()
}

/// Returns all `COMMENT ON` texts, or at least those on the object `wanted` with the column number
/// `wanted_part`. Each tuple holds the object's OID, the OID of its system catalog, the column
/// number or 0, and the text.
pub fn comments(
    scope: &Scope<'_>,
    wanted: Option<Oid>,
    wanted_part: Option<i64>,
) -> Vec<(Oid, Oid, i32, String)> {
    let fixed =
        crate::facts::rows("pg_description").iter().filter_map(|row| match row.as_slice() {
            [Datum::Oid(object), Datum::Oid(class), Datum::Int4(part), Datum::Text(comment)]
                if wanted.is_none_or(|wanted| wanted == *object)
                    && (*class != ACCESS_METHOD_CATALOG
                        || super::is_shown_method(scope, *object)) =>
            {
                Some((*object, *class, *part, comment.to_string()))
            }
            _ => None,
        });
    let mut found: Vec<_> = fixed.collect();
    let mut add = |object: Oid, class: Oid, part: i32, comment: &Option<String>| {
        if let Some(comment) = comment
            && wanted.is_none_or(|wanted| wanted == object)
            && wanted_part.is_none_or(|wanted| wanted == i64::from(part))
        {
            found.push((object, class, part, comment.clone()));
        }
    };
    for schema in scope.schemas() {
        add(schema.oid, NAMESPACE_CATALOG, 0, &schema.comment);
    }
    for user_type in scope.user_types() {
        add(user_type.oid, TYPE_CATALOG, 0, &user_type.comment);
        let comment = |name: &String| {
            user_type.part_comments.iter().find(|one| one.0 == *name).map(|one| one.1.clone())
        };
        if let UserTypeKind::Domain { checks, .. } = &user_type.kind {
            for (check, part) in checks.iter().zip(0..) {
                add(part_oid(user_type.oid, part), CONSTRAINT_CATALOG, 0, &comment(&check.0));
            }
        } else if let UserTypeKind::Composite(fields) = &user_type.kind {
            for (field, number) in fields.iter().zip(1..) {
                add(part_oid(user_type.oid, 0), CLASS_CATALOG, number, &comment(&field.0));
            }
        }
    }
    for routine in scope.routines() {
        add(routine.oid, PROC_CATALOG, 0, &routine.comment);
    }
    let plpgsql = AVAILABLE_EXTENSIONS.iter().find(|(name, ..)| *name == "plpgsql");
    let plpgsql = plpgsql.map(|(_, _, comment)| (*comment).to_owned());
    add(PLPGSQL_EXTENSION, EXTENSION_CATALOG, 0, &plpgsql);
    for extension in scope.catalog.extensions() {
        add(extension.oid, EXTENSION_CATALOG, 0, &extension.comment);
    }
    for publication in scope.catalog.publications() {
        add(publication.oid, super::publications::PUBLICATION_CATALOG, 0, &publication.comment);
    }
    for subscription in scope.catalog.subscriptions() {
        add(subscription.oid, crate::subscriptions::SUBSCRIPTION_CATALOG, 0, &subscription.comment);
    }
    for collation in scope.catalog.collations() {
        add(collation.oid, crate::collations::COLLATION_CATALOG, 0, &collation.comment);
    }
    for object in scope.catalog.text_search_objects() {
        add(object.oid, object.class() as Oid, 0, &object.comment);
    }
    for statistics in scope.extended_statistics() {
        add(statistics.oid, STATISTICS_CATALOG, 0, &statistics.comment);
    }
    for operator in scope.catalog.operators() {
        add(operator.oid, OPERATOR_CATALOG, 0, &operator.comment);
    }
    for cast in scope.catalog.casts() {
        add(cast.oid, CAST_CATALOG, 0, &cast.comment);
    }
    for policy in scope.row_security().flat_map(|security| &security.policies) {
        add(policy.oid, POLICY_CATALOG, 0, &policy.comment);
    }
    for relation in scope.user_relations() {
        add(relation.oid, CLASS_CATALOG, 0, &relation.comment);
        for column in relation.live_columns() {
            add(relation.oid, CLASS_CATALOG, i32::from(column.number), &column.comment);
        }
        for index in &relation.indexes {
            add(index.oid, CLASS_CATALOG, 0, &index.comment);
        }
        for trigger in &relation.triggers {
            add(trigger.oid, TRIGGER_CATALOG, 0, &trigger.comment);
        }
        for constraint in &relation.constraints {
            add(constraint.oid, CONSTRAINT_CATALOG, 0, &constraint.comment);
        }
    }
    found
}

pub fn pg_description(scope: &Scope<'_>) -> Vec<Row> {
    comments(scope, scope.equal_oid("objoid"), scope.equal_integer("objsubid"))
        .into_iter()
        .map(|(object, class, part, comment)| {
            vec![Datum::Oid(object), Datum::Oid(class), Datum::Int4(part), text(&comment)]
        })
        .collect()
}

/// The provider and the label that stand for a sequence's option ORDER. pg_dump knows no such option,
/// but it dumps security labels.
pub const ORDER_LABEL: (&str, &str) = ("quorate", "ordered");

/// The rows of `pg_seclabel`, or of the view `pg_seclabels`, which adds the names.
pub fn pg_seclabel(scope: &Scope<'_>) -> Vec<Row> {
    let label = |sequence: &Relation| {
        let mut row = vec![Datum::Oid(sequence.oid), Datum::Oid(CLASS_CATALOG), Datum::Int4(0)];
        if scope.relation.name == "pg_seclabels" {
            let name = crate::quote_identifier(&sequence.name);
            row.extend([text("sequence"), Datum::Oid(sequence.schema), text(&name)]);
        }
        row.extend([text(ORDER_LABEL.0), text(ORDER_LABEL.1)]);
        row
    };
    scope.user_relations().filter(|one| one.is_ordered()).map(|one| label(one)).collect()
}

pub fn pg_shdescription(scope: &Scope<'_>) -> Vec<Row> {
    let databases = scope.catalog.databases().map(|d| (d.oid, DATABASE_CATALOG, &d.comment));
    let roles = scope.catalog.roles().map(|role| (role.oid, AUTHID_CATALOG, &role.comment));
    databases
        .chain(roles)
        .filter_map(|(object, class, comment)| {
            Some(vec![Datum::Oid(object), Datum::Oid(class), text(comment.as_ref()?)])
        })
        .collect()
}
