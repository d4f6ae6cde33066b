//! SQL features, through a client connection.

mod catalog_tools;
mod catalogs;
mod citext;
mod collations;
mod computed_columns;
mod current_snapshot;
mod databases;
mod dumps;
mod estimates;
mod exclusion;
mod growth;
mod inverted;
mod loops;
mod parallel;
mod privileges;
mod routines;
mod row_security;
mod shared_state;
mod statistics;
mod system_columns;
mod temporary;
mod tiny_thresholds;
mod usage_counters;
mod vectors;
mod without_effect;
