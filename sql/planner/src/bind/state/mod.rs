//! The components of the [`Binder`](super::Binder)'s state. Each component keeps its fields private
//! and does not depend on the binder.

mod ctes;
mod enclosing;
mod nesting;
mod parameters;
mod policies;
mod privileges;
mod scopes;
mod statement;
mod text_origin;
mod variables;
mod written_row;

pub(super) use ctes::CteScope;
pub(super) use enclosing::Enclosing;
pub use nesting::MAXIMUM_HEIGHT;
pub(super) use nesting::Nesting;
pub(super) use parameters::Parameters;
pub(super) use policies::PolicyExpansion;
pub(super) use privileges::Privileges;
pub(super) use scopes::Scopes;
pub(super) use statement::StatementContext;
pub(super) use text_origin::TextOrigin;
pub use variables::Variable;
pub(super) use variables::Variables;
pub(super) use written_row::WrittenRow;
