//! The column types that the query generator uses. They are divided into groups, and the types
//! within a group can be compared with each other.
//!
//! Each type has few sample values, so that joins find matches. The values are edge cases on which
//! types disagree: trailing blanks, letter case, signed zero, rounding, range limits and a daylight
//! saving gap.

pub struct Type {
    pub name: &'static str,
    /// An SQL expression that maps equal values of this type to the same text. `#` in it stands for
    /// the value.
    pub canonical: &'static str,
    /// Sample values of the type, in roughly ascending order.
    pub values: &'static [&'static str],
}

pub struct Group {
    pub types: &'static [Type],
    /// The operators, other than comparisons, that apply to this group of types. The right operand
    /// is one of `patterns`, or a value of the type if `patterns` is empty.
    pub operators: &'static [&'static str],
    pub patterns: &'static [&'static str],
    /// Whether every value of the group can be cast to every type of the group.
    pub has_total_casts: bool,
    /// Whether the aggregates `min` and `max` exist for the group's types.
    pub has_extremes: bool,
}

/// Creates the types that are not built in.
pub const DEFINITIONS: &str = "create extension if not exists citext schema public; \
    create domain quantity as int check (value > -5); create domain amount as numeric(6, 2); \
    create domain code as char(3); create domain label as varchar; create domain day as date; \
    create type mood as enum ('sad', 'glad'); alter type mood add value 'calm' before 'glad'; \
    create type pair as (x int, y text)";

const fn exact(name: &'static str, values: &'static [&'static str]) -> Type {
    Type { name, canonical: "#", values }
}

const fn group(types: &'static [Type]) -> Group {
    Group { types, operators: &[], patterns: &[], has_total_casts: false, has_extremes: false }
}

const WORDS: &[&str] = &["", "A", "a", "a\t", "a ", "a  ", "ab", "b"];
const CITEXT: Type = Type { name: "citext", canonical: "lower((#)::text)", values: WORDS };
const FLOATS: &[&str] = &["-Infinity", "-0", "0", "0.1", "1", "2", "16777217", "NaN"];
const DAYS: &[&str] = &["-infinity", "2024-03-09", "2024-03-10", "2024-03-11", "infinity"];
const MOMENTS: &[&str] =
    &["2024-03-09", "2024-03-10", "2024-03-10 02:30", "2024-03-10 03:30", "2024-03-11", "infinity"];

static STRINGS: Group = Group {
    types: &[
        Type { name: "char(3)", canonical: "(#)::text", values: WORDS },
        exact("varchar(4)", WORDS),
        exact("text", WORDS),
        exact("name", WORDS),
        CITEXT,
        Type { name: "bpchar", canonical: "(#)::text", values: WORDS },
        Type { name: "char(2)", canonical: "(#)::text", values: WORDS },
        exact("varchar", WORDS),
        Type { name: "code", canonical: "(#)::text", values: WORDS },
        exact("label", WORDS),
    ],
    operators: &["like", "not like", "ilike"],
    patterns: &["a%", "a", "a_", "A%", "a %", "%b"],
    has_total_casts: true,
    has_extremes: false,
};

static NUMBERS: Group = Group {
    has_extremes: true,
    ..group(&[
        exact("smallint", &["-1", "0", "1", "2", "32767"]),
        exact("int", &["-1", "0", "1", "2", "32768", "16777217"]),
        exact(
            "bigint",
            &["-1", "0", "1", "2", "4294967297", "9007199254740992", "9007199254740993"],
        ),
        Type {
            name: "numeric",
            canonical: "trim_scale(#)",
            values: &["-1", "0", "0.1", "1", "1.00", "2", "9007199254740993", "NaN"],
        },
        Type { name: "real", canonical: "(#) + 0::real", values: FLOATS },
        Type { name: "float8", canonical: "(#) + 0::float8", values: FLOATS },
        exact("quantity", &["-1", "0", "1", "2"]),
        exact("amount", &["-1", "0", "0.1", "1", "2"]),
    ])
};

static DATES: Group = Group {
    has_total_casts: true,
    has_extremes: true,
    ..group(&[
        exact("date", DAYS),
        exact("timestamp", MOMENTS),
        exact("timestamptz", MOMENTS),
        exact("day", DAYS),
    ])
};

/// The types that a `citext` column may be compared with after GROUP BY or DISTINCT: only `citext`
/// itself. If grouped values differ only in case, SQL does not specify which of them represents the
/// group. A comparison with a case-sensitive type would then have no single correct result.
pub static CASELESS: Group = group(&[CITEXT]);

/// The groups that contain several types which can be converted to each other. Some groups are
/// listed more than once, so that the generator chooses them more often.
pub static MIXED: [&Group; 7] = [&STRINGS, &DATES, &NUMBERS, &STRINGS, &DATES, &STRINGS, &NUMBERS];

const CONTAINMENT: &[&str] = &["@>", "<@", "&&"];

pub static OTHERS: [Group; 20] = [
    group(&[Type {
        name: "interval",
        canonical: "extract(epoch from #)",
        values: &["-1 day", "0", "1 day -24 hours", "1 day", "24 hours", "30 days", "1 month"],
    }]),
    group(&[exact("mood", &["sad", "calm", "glad"])]),
    group(&[exact("bool", &["false", "true"])]),
    group(&[exact("bytea", &["", "\\x00", "\\x0000", "\\x00ff", "\\x01", "\\xff"])]),
    group(&[exact(
        "uuid",
        &[
            "00000000-0000-0000-0000-000000000000",
            "7fffffff-0000-0000-0000-000000000001",
            "80000000-0000-0000-0000-000000000000",
        ],
    )]),
    group(&[
        exact("time", &["00:00", "11:00", "12:00", "24:00"]),
        exact("timetz", &["00:00+00", "12:00+01", "11:00+00", "12:00+00"]),
    ]),
    Group {
        operators: &["<<", "<<=", ">>=", "&&"],
        ..group(&[
            exact("inet", &["9.0.0.1", "10.0.0.0/8", "10.0.0.1/8", "10.0.0.0/16", "::1"]),
            exact("cidr", &["9.0.0.1", "10.0.0.0/8", "10.0.0.0/16", "::/0"]),
        ])
    },
    group(&[exact("bit(2)", &["00", "01", "10"]), exact("varbit", &["", "0", "00", "1", "10"])]),
    group(&[exact("oid", &["0", "1", "2147483648", "4294967295"])]),
    group(&[exact("money", &["-1", "0", "0.01", "1"])]),
    group(&[exact("\"char\"", &["", "A", "a", "b"])]),
    group(&[exact("macaddr", &["00:00:00:00:00:01", "7f:00:00:00:00:00", "80:00:00:00:00:00"])]),
    Group {
        operators: CONTAINMENT,
        ..group(&[exact("int[]", &["{}", "{1}", "[0:0]={1}", "{1,2}", "{1,NULL}", "{{1},{2}}"])])
    },
    Group {
        operators: CONTAINMENT,
        ..group(&[exact("text[]", &["{}", "{\"\"}", "{a}", "{a,b}", "{\"a \"}", "{NULL}"])])
    },
    Group {
        operators: CONTAINMENT,
        ..group(&[Type {
            name: "numeric[]",
            canonical: "(#)::float8[]",
            values: &["{}", "{1}", "{1.0}", "{1,2}", "{NaN}"],
        }])
    },
    Group {
        operators: &["@>", "<@"],
        ..group(&[Type {
            name: "jsonb",
            canonical: "replace((#)::text, '.0', '')",
            values: &["[]", "null", "\"a\"", "1", "1.0", "true", "[1]", "{}", "{\"a\": 1}"],
        }])
    },
    Group {
        operators: &["@>", "<@", "&&", "-|-", "<<"],
        ..group(&[exact("int4range", &["empty", "(,2)", "[1,2)", "[1,2]", "[1,3)", "[2,)"])])
    },
    Group {
        operators: CONTAINMENT,
        ..group(&[exact("int4multirange", &["{}", "{[1,2)}", "{[1,2),[3,4)}", "{[1,4)}"])])
    },
    group(&[exact("pair", &["(1,a)", "(1,b)", "(1,)", "(2,a)", "(,)"])]),
    group(&[exact("tsvector", &["", "a", "b", "ab", "a b", "a:1"])]),
];

/// Whether the generator may use this type as a hash partition key.
pub fn can_partition_by_hash((group, ty): (&Group, &Type)) -> bool {
    let is_mixed = MIXED.iter().any(|mixed| std::ptr::eq(*mixed, group));
    let others = [
        "bool",
        "bytea",
        "uuid",
        "time",
        "timetz",
        "interval",
        "oid",
        "\"char\"",
        "inet",
        "cidr",
        "jsonb",
        "int[]",
        "text[]",
        "numeric[]",
    ];
    is_mixed || others.contains(&ty.name)
}

impl Type {
    /// A constant of this type.
    pub fn constant(&self, value: &str) -> String {
        format!("'{value}'::{}", self.name)
    }
}
