//! The catalog side of CREATE, ALTER and DROP SUBSCRIPTION. The query processor stores the
//! connection string and does the [`PublisherWork`].

mod options;

use catalog::privileges::has_privileges_of;
use catalog::subscriptions::Subscription;
use catalog::{Descriptor, DescriptorChange};
use syntax::ast::{
    AlterSubscription, CreateSubscription, DropObjects, ObjectReference, ObjectType, Statement,
    SubscriptionAction,
};
use types::{Oid, SqlError, SqlResult, sqlstate};

use self::options::Options;
use crate::context::{DdlContext, Scope};
use crate::errors::{error, must_be_owner};
use crate::lookup::referenced_name;
use crate::privileges;

/// The predefined role `pg_create_subscription`.
const CREATE_SUBSCRIPTION: Oid = 6_304;

/// What a statement must do on the publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublisherWork {
    pub reads_tables: bool,
    pub creates_slot: bool,
    /// Whether newly subscribed tables are copied.
    pub copies: bool,
}

/// Returns `None` unless the statement is CREATE, DROP or a specific form of ALTER SUBSCRIPTION.
pub fn publisher_work(statement: &Statement) -> Option<SqlResult<PublisherWork>> {
    let options = match statement {
        Statement::CreateSubscription(create) => Options::of_create(&create.options),
        Statement::AlterSubscription(alter) => Options::of_alter(alter),
        Statement::Drop(drop) if drop.object_type == ObjectType::Subscription => {
            return Some(Ok(PublisherWork::default()));
        }
        _ => return None,
    };
    Some(options.map(|options| options.work))
}

/// Runs the statement if it is about a subscription.
pub(crate) fn try_statement(
    ddl: &mut DdlContext<'_>,
    statement: &Statement,
) -> Option<SqlResult<()>> {
    const KIND: ObjectType = ObjectType::Subscription;
    let (tag, result) = match statement {
        Statement::CreateSubscription(one) => ("CREATE SUBSCRIPTION", create(ddl, one)),
        Statement::AlterSubscription(one) => ("ALTER SUBSCRIPTION", alter(ddl, one)),
        Statement::Drop(one) if one.object_type == KIND => ("DROP SUBSCRIPTION", remove(ddl, one)),
        Statement::Rename(one) if one.object_type == KIND => {
            let result = change(ddl, &one.object, |scope, subscription| {
                require_may_alter(scope, subscription)?;
                require_create_in_database(scope)?;
                require_unused(scope, &one.new_name)?;
                subscription.name.clone_from(&one.new_name);
                Ok(())
            });
            ("ALTER SUBSCRIPTION", result)
        }
        Statement::AlterOwner(one) if one.object_type == KIND => {
            let result = change(ddl, &one.object, |scope, subscription| {
                let owner = crate::lookup::resolve_role(scope, &one.owner)?;
                require_may_transfer(scope, subscription, owner)?;
                subscription.owner = owner;
                Ok(())
            });
            ("ALTER SUBSCRIPTION", result)
        }
        Statement::Comment(one) if one.object_type == KIND => {
            let result = change(ddl, &one.object, |_, subscription| {
                subscription.comment = one.text.clone().filter(|text| !text.is_empty());
                Ok(())
            });
            ("COMMENT", result)
        }
        _ => return None,
    };
    ddl.effects_mut().set_tag(tag);
    Some(result)
}

fn create(ddl: &mut DdlContext<'_>, create: &CreateSubscription) -> SqlResult<()> {
    let options = Options::of_create(&create.options)?;
    if !has_privileges_of(ddl.catalog(), ddl.role(), CREATE_SUBSCRIPTION) {
        let detail = "Only roles with privileges of the \"pg_create_subscription\" role may create \
                      subscriptions.";
        let message = "permission denied to create subscription";
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail));
    }
    require_create_in_database(ddl.scope())?;
    require_unused(ddl.scope(), &create.name)?;
    let mut subscription = Subscription {
        oid: ddl.allocate_oid()?,
        name: create.name.clone(),
        owner: ddl.role(),
        publications: distinct(&create.publications)?,
        slot_name: Some(create.name.clone()),
        password_required: true,
        streaming: 'f',
        synchronous_commit: "off".to_owned(),
        ..Subscription::default()
    };
    options.apply(&mut subscription);
    require_may_alter(ddl.scope(), &subscription)?;
    if !options.work.reads_tables {
        let hint = "To initiate replication, you must manually create the replication slot, \
                    enable the subscription, and refresh the subscription.";
        let warning = error(sqlstate::WARNING, "subscription was created, but is not connected");
        ddl.effects_mut().report(types::Severity::Warning, warning.hint(hint));
    }
    ddl.put(Descriptor::Subscription(subscription));
    Ok(())
}

fn alter(ddl: &mut DdlContext<'_>, alter: &AlterSubscription) -> SqlResult<()> {
    let mut subscription = find_owned(ddl.scope(), &alter.name)?;
    require_may_alter(ddl.scope(), &subscription)?;
    let options = Options::of_alter(alter)?;
    options.apply(&mut subscription);
    require_may_alter(ddl.scope(), &subscription)?;
    match &alter.action {
        SubscriptionAction::Enable if subscription.slot_name.is_none() => {
            return Err(not_ready("cannot enable subscription that does not have a slot name"));
        }
        SubscriptionAction::Set if subscription.enabled && subscription.slot_name.is_none() => {
            return Err(not_ready("cannot set slot_name = NONE for enabled subscription"));
        }
        SubscriptionAction::Enable => subscription.enabled = true,
        SubscriptionAction::Disable => subscription.enabled = false,
        SubscriptionAction::SetPublications(names) => subscription.publications = distinct(names)?,
        SubscriptionAction::AddPublications(names) => add_publications(&mut subscription, names)?,
        SubscriptionAction::DropPublications(names) => drop_publications(&mut subscription, names)?,
        SubscriptionAction::Connection(_)
        | SubscriptionAction::Refresh
        | SubscriptionAction::Set
        | SubscriptionAction::Skip => {}
    }
    if options.work.reads_tables && !subscription.enabled {
        return Err(match alter.action {
            SubscriptionAction::Refresh => not_ready(
                "ALTER SUBSCRIPTION ... REFRESH is not allowed for disabled subscriptions",
            ),
            _ => not_ready(
                "ALTER SUBSCRIPTION with refresh is not allowed for disabled subscriptions",
            )
            .hint("Add WITH (refresh = false)."),
        });
    }
    subscription.revision += 1;
    ddl.put(Descriptor::Subscription(subscription));
    Ok(())
}

fn add_publications(subscription: &mut Subscription, names: &[String]) -> SqlResult<()> {
    for name in distinct(names)? {
        limits::check();
        if subscription.publications.contains(&name) {
            let message = format!(
                "publication \"{name}\" is already in subscription \"{}\"",
                subscription.name
            );
            return Err(error(sqlstate::DUPLICATE_OBJECT, message));
        }
        subscription.publications.push(name);
    }
    Ok(())
}

fn drop_publications(subscription: &mut Subscription, names: &[String]) -> SqlResult<()> {
    for name in distinct(names)? {
        limits::check();
        let Some(at) = subscription.publications.iter().position(|known| *known == name) else {
            let message =
                format!("publication \"{name}\" is not in subscription \"{}\"", subscription.name);
            return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
        };
        subscription.publications.remove(at);
    }
    if subscription.publications.is_empty() {
        let message = "cannot drop all the publications from a subscription";
        return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    Ok(())
}

fn remove(ddl: &mut DdlContext<'_>, drop: &DropObjects) -> SqlResult<()> {
    let [object] = &drop.objects[..] else {
        return Err(error(sqlstate::SYNTAX_ERROR, "DROP SUBSCRIPTION takes one name"));
    };
    let name = unqualified(object)?;
    if drop.if_exists && find(ddl.scope(), &name).is_none() {
        let message = format!("subscription \"{name}\" does not exist, skipping");
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        return Ok(());
    }
    let subscription = find_owned(ddl.scope(), &name)?;
    ddl.apply(vec![DescriptorChange::Remove(subscription.oid)]);
    Ok(())
}

fn change(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    edit: impl FnOnce(&Scope<'_>, &mut Subscription) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut subscription = find_owned(ddl.scope(), &unqualified(object)?)?;
    edit(ddl.scope(), &mut subscription)?;
    subscription.revision += 1;
    ddl.put(Descriptor::Subscription(subscription));
    Ok(())
}

fn unqualified(object: &ObjectReference) -> SqlResult<String> {
    match &referenced_name(object)?.parts[..] {
        [name] => Ok(name.clone()),
        _ => Err(error(sqlstate::SYNTAX_ERROR, "subscription name cannot be qualified")),
    }
}

fn find(scope: &Scope<'_>, name: &str) -> Option<Subscription> {
    let found = scope.catalog().subscriptions().find(|known| known.name == name);
    found.map(|found| (**found).clone())
}

fn find_owned(scope: &Scope<'_>, name: &str) -> SqlResult<Subscription> {
    let subscription = find(scope, name).ok_or_else(|| {
        error(sqlstate::UNDEFINED_OBJECT, format!("subscription \"{name}\" does not exist"))
    })?;
    match privileges::has_rights_of(scope, subscription.owner) {
        true => Ok(subscription),
        false => Err(must_be_owner("subscription", name)),
    }
}

fn require_unused(scope: &Scope<'_>, name: &str) -> SqlResult<()> {
    find(scope, name).map_or(Ok(()), |_| {
        Err(error(sqlstate::DUPLICATE_OBJECT, format!("subscription \"{name}\" already exists")))
    })
}

fn require_create_in_database(scope: &Scope<'_>) -> SqlResult<()> {
    if privileges::can_create_in_database(scope) {
        return Ok(());
    }
    let database = scope.catalog().own_database().map_or("", |database| &database.name);
    Err(error(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("permission denied for database {database}"),
    ))
}

fn require_may_alter(scope: &Scope<'_>, subscription: &Subscription) -> SqlResult<()> {
    if subscription.password_required || privileges::is_superuser(scope) {
        return Ok(());
    }
    let hint = "Subscriptions with the password_required option set to false may only be created \
                or modified by the superuser.";
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, "password_required=false is superuser-only")
        .hint(hint))
}

/// Fails unless the current role may give the subscription to `owner`.
pub(crate) fn require_may_transfer(
    scope: &Scope<'_>,
    subscription: &Subscription,
    owner: Oid,
) -> SqlResult<()> {
    require_may_alter(scope, subscription)?;
    privileges::require_can_set_role(scope, owner)?;
    require_create_in_database(scope)
}

fn distinct(names: &[String]) -> SqlResult<Vec<String>> {
    let mut seen = std::collections::BTreeSet::new();
    match names.iter().find(|name| !seen.insert(*name)) {
        None => Ok(names.to_vec()),
        Some(name) => {
            let message = format!("publication name \"{name}\" used more than once");
            Err(error(sqlstate::DUPLICATE_OBJECT, message))
        }
    }
}

fn not_ready(message: &str) -> SqlError {
    error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Fails if the database, which is about to be dropped, has subscriptions.
pub(crate) fn require_none(catalog: &catalog::Catalog, database: &str) -> SqlResult<()> {
    let detail = match catalog.subscriptions().count() {
        0 => return Ok(()),
        1 => "There is 1 subscription.".to_owned(),
        count => format!("There are {count} subscriptions."),
    };
    let message =
        format!("database \"{database}\" is being used by logical replication subscription");
    Err(error(sqlstate::OBJECT_IN_USE, message).detail(detail))
}

/// The effects of giving empty tables new storage, into which a subscription's initial copy can
/// commit rows ahead. The transaction conflicts with every writer of the tables.
pub fn replace_empty_tables(
    environment: &dyn crate::DdlEnvironment,
    tables: &[Oid],
) -> SqlResult<crate::DdlEffects> {
    let mut ddl = DdlContext::new(environment);
    ddl.effects_mut().set_tag("TRUNCATE TABLE");
    for table in tables {
        crate::table::rewrite::replace_rows(&mut ddl, *table)?;
    }
    Ok(ddl.finish_without_locks())
}
