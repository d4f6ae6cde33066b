//! CREATE SUBSCRIPTION and ALTER SUBSCRIPTION.

use super::OptionItem;

#[derive(Clone, Debug, PartialEq)]
pub struct CreateSubscription {
    pub name: String,
    pub connection: String,
    pub publications: Vec<String>,
    pub options: Vec<OptionItem>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AlterSubscription {
    pub name: String,
    pub action: SubscriptionAction,
    /// The list after SET, SKIP or WITH.
    pub options: Vec<OptionItem>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionAction {
    Enable,
    Disable,
    Connection(String),
    SetPublications(Vec<String>),
    AddPublications(Vec<String>),
    DropPublications(Vec<String>),
    Refresh,
    Set,
    Skip,
}
