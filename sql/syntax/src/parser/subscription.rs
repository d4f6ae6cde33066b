//! Parses CREATE SUBSCRIPTION and ALTER SUBSCRIPTION.

use super::{Parse, Parser};
use crate::ast::*;

pub(super) fn create(parser: &mut Parser<'_>) -> Parse<Statement> {
    parser.expect("subscription")?;
    let name = parser.column_name()?;
    parser.expect("connection")?;
    let connection = parser.string()?;
    let (publications, options) = (publications(parser)?, with_options(parser)?);
    Ok(Statement::CreateSubscription(CreateSubscription {
        name,
        connection,
        publications,
        options,
    }))
}

/// Parses what follows the subscription's name.
pub(super) fn alter(parser: &mut Parser<'_>, name: String) -> Parse<Statement> {
    use SubscriptionAction::*;
    let verbs = ["enable", "disable", "connection", "add", "drop", "refresh", "skip", "set"];
    let action = match parser.expect_any(&verbs)? {
        "enable" => Enable,
        "disable" => Disable,
        "connection" => Connection(parser.string()?),
        "add" => AddPublications(publications(parser)?),
        "drop" => DropPublications(publications(parser)?),
        "refresh" => parser.expect("publication").map(|()| Refresh)?,
        "skip" => Skip,
        _ if parser.at("publication") => SetPublications(publications(parser)?),
        _ => Set,
    };
    let options = match action {
        Enable | Disable | Connection(_) => Vec::new(),
        Set | Skip => parser.definition_list()?,
        SetPublications(_) | AddPublications(_) | DropPublications(_) | Refresh => {
            with_options(parser)?
        }
    };
    Ok(Statement::AlterSubscription(AlterSubscription { name, action, options }))
}

fn publications(parser: &mut Parser<'_>) -> Parse<Vec<String>> {
    parser.expect("publication")?;
    parser.comma_list(Parser::column_name)
}

fn with_options(parser: &mut Parser<'_>) -> Parse<Vec<OptionItem>> {
    if parser.accept("with") { parser.definition_list() } else { Ok(Vec::new()) }
}
