//! Makes every plan of a prepared statement give its literals the values that they have in
//! PostgreSQL.
//!
//! PostgreSQL keeps the analyzed statement, with its literals already parsed. In Quorate, each new
//! plan starts from the syntax tree and parses the literals again. That parsing must ignore later
//! changes of `TimeZone`, `DateStyle`, `IntervalStyle`, `array_nulls` and the clock.
//!
//! PostgreSQL analyzes the statement again when the search path has changed, or the definition or the
//! statistics of a relation that it uses. [`Literals`] then takes the current settings and time.

use std::sync::{Arc, Weak};

use catalog::{Catalog, Relation};
use functions::context::{DateOrder, Formats, IntervalFormat};
use functions::input_output;
use parking_lot::Mutex;
use planner::plan::Statement;
use session::{LiteralDateOrder, LiteralSettings};
use smallvec::SmallVec;
use types::{Datum, Oid, SqlResult, oid};

use crate::execution::environment::StatementEnvironment;
use crate::execution::environment::formats::LiveFormats;
use crate::execution::environment::times::StatementTimes;
use crate::execution::plan_cache::reads::note;
use crate::statistics::analyzed::Analyzed;

/// Words whose meaning in a date or time literal depends on the current time.
const RELATIVE_TIMES: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

/// The settings under which literals are parsed while a statement is planned. `None` means the
/// session's current settings.
#[derive(Default)]
pub struct LiteralReader(Mutex<Option<Arc<LiteralSettings>>>);

impl LiteralReader {
    pub fn set(&self, settings: Option<Arc<LiteralSettings>>) {
        *self.0.lock() = settings;
    }
}

/// How the literals of one prepared statement are parsed.
#[derive(Default)]
pub struct Literals {
    /// `None` for a statement that is not kept, and so uses the session's current settings.
    pub settings: Option<Arc<LiteralSettings>>,
    /// `None` until the first plan under `settings`, and after the session has moved.
    basis: Option<Box<Basis>>,
    /// Whether `settings` were replaced since the session's state was last reported.
    pub is_unreported: bool,
}

/// What must stay the same for the literals to keep their values.
struct Basis {
    search_path: SmallVec<Oid, 4>,
    relations: SmallVec<UsedRelation, 2>,
    /// The catalog and the statistics epoch in which `relations` were last found unchanged.
    checked: (Weak<Catalog>, u64),
}

/// The references are weak, so that an unused statement keeps nothing old alive.
struct UsedRelation {
    oid: Oid,
    definition: Option<Weak<Relation>>,
    statistics: Option<Weak<Analyzed>>,
}

impl UsedRelation {
    fn now(oid: Oid, environment: &StatementEnvironment) -> UsedRelation {
        let definition = environment.catalog.relation(oid).map(Arc::downgrade);
        let statistics = environment.analyzed(oid).as_ref().map(Arc::downgrade);
        UsedRelation { oid, definition, statistics }
    }

    fn addresses(&self) -> (Option<*const Relation>, Option<*const Analyzed>) {
        (self.definition.as_ref().map(Weak::as_ptr), self.statistics.as_ref().map(Weak::as_ptr))
    }
}

impl Basis {
    fn holds(&mut self, environment: &StatementEnvironment) -> bool {
        if *self.search_path != *environment.role.search_path() {
            return false;
        }
        let (catalog, epoch) = (&environment.catalog, environment.estimates_epoch());
        if (self.checked.0.as_ptr(), self.checked.1) == (Arc::as_ptr(catalog), epoch) {
            return true;
        }
        self.checked = (Arc::downgrade(catalog), epoch);
        (self.relations.iter())
            .all(|used| used.addresses() == UsedRelation::now(used.oid, environment).addresses())
    }
}

impl Literals {
    pub fn new(settings: Option<Arc<LiteralSettings>>) -> Literals {
        Literals { settings, ..Literals::default() }
    }

    /// Records what the statement uses, unless that is known.
    pub fn note_plan(&mut self, plan: &Statement, environment: &StatementEnvironment) {
        if self.settings.is_none() || self.basis.is_some() {
            return;
        }
        let checked = (Arc::downgrade(&environment.catalog), environment.estimates_epoch());
        let relations = plan.relations.iter().filter(|used| !used.relation.is_virtual());
        let relations =
            relations.map(|used| UsedRelation::now(used.relation.oid, environment)).collect();
        let search_path = environment.role.search_path().into();
        self.basis = Some(Box::new(Basis { search_path, relations, checked }));
    }

    /// Takes the current settings and time if PostgreSQL would analyze the statement again. Returns
    /// whether it did.
    pub fn renew(&mut self, environment: &StatementEnvironment) -> bool {
        if self.basis.take_if(|basis| !basis.holds(environment)).is_none() {
            return false;
        }
        self.settings = Some(Arc::new(literal_settings(&environment.formats, &environment.times)));
        self.is_unreported = true;
        true
    }
}

/// Whether the value of a literal may depend on the clock, as that of `'now'` does.
fn is_relative(type_oid: Oid, text: &str) -> bool {
    let is_relative = |word: &str| RELATIVE_TIMES.iter().any(|one| word.eq_ignore_ascii_case(one));
    match type_oid {
        oid::VARCHAR | oid::BPCHAR | oid::NAME | oid::JSON | oid::JSONB => false,
        // The date decides the offset of a time zone.
        oid::TIMETZ => true,
        _ => text.split(|c: char| !c.is_ascii_alphabetic()).any(is_relative),
    }
}

fn date_order(formats: &Formats) -> LiteralDateOrder {
    match formats.date_order {
        DateOrder::MonthDayYear => LiteralDateOrder::MonthDayYear,
        DateOrder::DayMonthYear => LiteralDateOrder::DayMonthYear,
        DateOrder::YearMonthDay => LiteralDateOrder::YearMonthDay,
    }
}

/// Whether `formats` parse literals as `settings` do, apart from the time.
pub fn read_alike(settings: &LiteralSettings, formats: &Formats) -> bool {
    let LiteralSettings {
        now: _,
        time_zone,
        date_order: order,
        sql_standard_intervals,
        array_nulls,
    } = settings;
    (time_zone, *order, *array_nulls)
        == (&formats.time_zone, date_order(formats), formats.array_nulls)
        && *sql_standard_intervals == (formats.interval_format == IntervalFormat::SqlStandard)
}

/// The current values of everything that affects how a literal is parsed.
pub fn literal_settings(formats: &Formats, times: &StatementTimes) -> LiteralSettings {
    LiteralSettings {
        now: times.transaction(),
        time_zone: formats.time_zone.clone(),
        date_order: date_order(formats),
        sql_standard_intervals: formats.interval_format == IntervalFormat::SqlStandard,
        array_nulls: formats.array_nulls,
    }
}

/// Reads a literal in the text of the statement that is being planned.
pub(super) fn read_statement_literal(
    environment: &StatementEnvironment,
    type_oid: Oid,
    text: &str,
    modifier: i32,
) -> SqlResult<Datum> {
    note(|reads| reads.relative_literal |= is_relative(type_oid, text));
    let settings = environment.literals.0.lock().clone();
    let Some(settings) = settings else {
        return input_output::input(environment, type_oid, text, modifier);
    };
    let mut reader = environment.again();
    reader.times = StatementTimes::new(settings.now, environment.times.statement());
    let formats = Arc::new(Formats {
        time_zone: settings.time_zone.clone(),
        date_order: match settings.date_order {
            LiteralDateOrder::MonthDayYear => DateOrder::MonthDayYear,
            LiteralDateOrder::DayMonthYear => DateOrder::DayMonthYear,
            LiteralDateOrder::YearMonthDay => DateOrder::YearMonthDay,
        },
        // Only `sql_standard` changes how intervals are parsed. The other values of `IntervalStyle`
        // affect only output.
        interval_format: match settings.sql_standard_intervals {
            true => IntervalFormat::SqlStandard,
            false => IntervalFormat::Postgres,
        },
        array_nulls: settings.array_nulls,
        ..Formats::clone(&environment.formats)
    });
    reader.formats = LiveFormats::new(formats, environment.session.epoch());
    input_output::input(&reader, type_oid, text, modifier)
}
