//! The TOML form of a policy. Values are validated during parsing, so that errors can name the
//! line.

use std::path::PathBuf;
use std::time::Duration;

use jiff::tz::TimeZone;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::Spanned;

use super::{Gates, Window};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub binary: Option<PathBuf>,
    #[serde(default)]
    pub finalize: bool,
    #[serde(default)]
    pub gates: Gates,
    #[serde(default)]
    pub ring: Vec<Ring>,
    #[serde(default)]
    pub cluster: Vec<Cluster>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ring {
    pub tag: Spanned<String>,
    #[serde(default, deserialize_with = "duration")]
    pub bake: Duration,
    #[serde(default)]
    pub windows: Vec<Window>,
    #[serde(default, deserialize_with = "time_zone")]
    pub time_zone: Option<TimeZone>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub name: Spanned<String>,
    pub tag: Option<Spanned<String>>,
    pub id: Option<String>,
    pub nodes: Vec<NodeEntry>,
    #[serde(default, deserialize_with = "command")]
    pub restart: Option<Vec<String>>,
    pub link: Option<PathBuf>,
}

/// One node in the policy file. It is written either as the path of its data directory, or as a
/// TOML table.
pub struct NodeEntry(pub Node);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub data_dir: PathBuf,
    #[serde(default, deserialize_with = "command")]
    pub agent: Option<Vec<String>>,
    #[serde(default, deserialize_with = "command")]
    pub restart: Option<Vec<String>>,
    pub link: Option<PathBuf>,
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a data directory, or a table with data_dir")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node { data_dir: text.into(), ..Node::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Node, A::Error> {
        Node::deserialize(MapAccessDeserializer::new(map))
    }
}

impl<'de> Deserialize<'de> for NodeEntry {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<NodeEntry, D::Error> {
        input.deserialize_any(NodeVisitor).map(NodeEntry)
    }
}

impl<'de> Deserialize<'de> for Window {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Window, D::Error> {
        String::deserialize(input)?.parse().map_err(Error::custom)
    }
}

pub fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    let text = match toml::Value::deserialize(input)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    units::parse_duration(&text).map_err(Error::custom)
}

pub fn command<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<String>>, D::Error> {
    let arguments = toml::Value::deserialize(input)?.try_into::<Vec<String>>();
    match arguments {
        Ok(arguments) if arguments.first().is_some_and(|first| !first.is_empty()) => {
            Ok(Some(arguments))
        }
        _ => {
            Err(Error::custom("expected a command as a list, such as [\"program\", \"argument\"]"))
        }
    }
}

fn time_zone<'de, D: Deserializer<'de>>(input: D) -> Result<Option<TimeZone>, D::Error> {
    let name = String::deserialize(input)?;
    TimeZone::get(&name).map(Some).map_err(|_| {
        Error::custom(format!(
            "unknown time zone \"{name}\": expected a name such as Europe/Berlin"
        ))
    })
}
