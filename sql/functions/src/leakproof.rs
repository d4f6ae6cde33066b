//! Leakproof functions reveal their arguments only through their result: they raise no errors, send
//! no messages and have no side effects. As in PostgreSQL, only leakproof conditions may be
//! evaluated on a row before it is known to be visible to the user.

use types::Oid;

use crate::coercion::CastPath;
use crate::definition::{FunctionBody, FunctionDef};

/// The functions that have `pg_proc.proleakproof` in PostgreSQL 16, as inclusive OID ranges.
pub const LEAKPROOF: &[(Oid, Oid)] = &[
    (56, 74),
    (84, 84),
    (144, 151),
    (157, 169),
    (184, 185),
    (235, 236),
    (240, 253),
    (287, 311),
    (313, 313),
    (316, 316),
    (318, 318),
    (350, 356),
    (358, 360),
    (377, 377),
    (404, 407),
    (409, 409),
    (458, 459),
    (467, 479),
    (481, 482),
    (619, 619),
    (652, 652),
    (655, 659),
    (677, 681),
    (716, 717),
    (740, 743),
    (754, 754),
    (830, 836),
    (842, 842),
    (852, 857),
    (888, 893),
    (920, 926),
    (999, 999),
    (1048, 1053),
    (1063, 1064),
    (1078, 1078),
    (1086, 1107),
    (1145, 1145),
    (1152, 1157),
    (1162, 1167),
    (1246, 1246),
    (1265, 1265),
    (1288, 1288),
    (1292, 1292),
    (1314, 1315),
    (1319, 1319),
    (1352, 1358),
    (1370, 1370),
    (1400, 1401),
    (1462, 1467),
    (1482, 1486),
    (1581, 1596),
    (1638, 1639),
    (1666, 1672),
    (1691, 1693),
    (1740, 1740),
    (1742, 1743),
    (1781, 1782),
    (1850, 1861),
    (1948, 1954),
    (2045, 2045),
    (2052, 2057),
    (2160, 2161),
    (2163, 2164),
    (2166, 2166),
    (2174, 2175),
    (2177, 2178),
    (2180, 2180),
    (2188, 2195),
    (2311, 2311),
    (2321, 2321),
    (2557, 2558),
    (2790, 2794),
    (2954, 2960),
    (3231, 3236),
    (3251, 3251),
    (3308, 3309),
    (3419, 3422),
    (3432, 3432),
    (3696, 3696),
    (4113, 4119),
    (4123, 4123),
    (5034, 5037),
    (5084, 5085),
    (5096, 5096),
];

/// Whether a built-in function is leakproof.
pub fn is_listed(function: Oid) -> bool {
    let place = LEAKPROOF.partition_point(|(_, last)| *last < function);
    LEAKPROOF.get(place).is_some_and(|(first, _)| *first <= function)
}

pub fn function(function: &FunctionDef) -> bool {
    match function.body {
        FunctionBody::Routine { leakproof, .. } => leakproof,
        // A sort key stands for a comparison of strings, which is leakproof.
        _ => is_listed(function.oid) || function.oid == crate::collations::KEY.oid,
    }
}

pub fn cast(path: &CastPath) -> bool {
    match path {
        CastPath::Relabel { .. } => true,
        CastPath::Function { cast } => is_listed(cast.function),
        CastPath::InputOutput { .. } | CastPath::Array { .. } | CastPath::Domain { .. } => false,
    }
}
