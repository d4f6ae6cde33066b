//! Large objects. `docs/reference/sql/large-objects.md` describes their behaviour.
//!
//! | module | job |
//! | --- | --- |
//! | [`store`] | the stored rows: an object's header and its pages |
//! | [`descriptors`] | the objects that a transaction has opened |
//! | [`calls`] | the SQL functions, such as `lo_open` and `loread` |

pub(crate) mod calls;
pub(crate) mod descriptors;
pub(crate) mod store;
