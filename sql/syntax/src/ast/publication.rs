//! CREATE and ALTER PUBLICATION.

use super::{Expr, OptionItem, RelationName};

#[derive(Debug, Clone, PartialEq)]
pub struct CreatePublication {
    pub name: String,
    pub all_tables: bool,
    pub objects: Vec<PublicationObject>,
    pub options: Vec<OptionItem>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AlterPublication {
    pub name: String,
    pub change: PublicationChange,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PublicationChange {
    Options(Vec<OptionItem>),
    Add(Vec<PublicationObject>),
    Set(Vec<PublicationObject>),
    Drop(Vec<PublicationObject>),
}

#[derive(Debug, Clone, PartialEq)]
pub enum PublicationObject {
    Table(PublicationTable),
    /// `TABLES IN SCHEMA name`. `None` is `CURRENT_SCHEMA`.
    Schema(Option<String>),
}

/// `TABLE name [(columns)] [WHERE (filter)]`.
#[derive(Debug, Clone, PartialEq)]
pub struct PublicationTable {
    pub relation: RelationName,
    pub columns: Vec<String>,
    pub filter: Option<Box<Expr>>,
}
