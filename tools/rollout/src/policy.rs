//! The rollout's policy file. It lists the clusters with their nodes, the rings (groups of
//! clusters) in upgrade order, and the gates (health checks) that must pass.

mod file;
mod window;

use std::collections::HashSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

pub use self::window::{Schedule, Window};

const MAXIMUM_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    #[error("{0}")]
    Unreadable(#[from] std::io::Error),
    #[error("the policy is larger than {} MiB", MAXIMUM_BYTES >> 20)]
    TooLarge,
    #[error("line {line}: {message}")]
    Invalid { line: usize, message: String },
    #[error("the policy has no [[{0}]]")]
    Missing(&'static str),
}

#[derive(Clone, Debug)]
pub struct Policy {
    pub binary: Option<PathBuf>,
    /// Whether to finalize the new cluster version on all clusters at the end of the rollout. The
    /// rollout ends when its last group of clusters has stayed healthy for the configured
    /// observation period.
    pub finalize: bool,
    pub gates: Gates,
    pub rings: Vec<Ring>,
    pub clusters: Vec<ClusterSpec>,
}

#[derive(Clone, Debug)]
pub struct Ring {
    pub tag: String,
    pub bake: Duration,
    pub schedule: Schedule,
}

#[derive(Clone, Debug)]
pub struct ClusterSpec {
    pub name: String,
    /// The tag of the ring (upgrade group) that the cluster belongs to. If `None`, the cluster
    /// belongs to the ring whose tag its nodes carry in their `--tags` option.
    pub tag: Option<String>,
    pub id: Option<String>,
    pub nodes: Vec<NodeSpec>,
}

#[derive(Clone, Debug)]
pub struct NodeSpec {
    pub data_dir: PathBuf,
    /// The command, such as `ssh`, that runs `quorate` on the node's host. `None` if the node is on
    /// this host.
    pub agent: Option<Vec<String>>,
    /// The commands that control the node through its service manager. If `None`, the rollout agent
    /// on the node's host stops the process itself, and starts it again with the same arguments.
    pub service: Option<Service>,
}

/// How a node under a service manager is restarted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Service {
    pub restart: Vec<String>,
    /// A symbolic link that is pointed at the binary before the `restart` command runs.
    pub link: Option<PathBuf>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Gates {
    /// How long a restarted node may take to become ready. The cluster then gets the same time to
    /// become healthy.
    #[serde(deserialize_with = "file::duration")]
    pub timeout: Duration,
    /// How long to wait for a node's sessions and journal leaderships to move to other nodes. After
    /// that, the node is restarted anyway.
    #[serde(deserialize_with = "file::duration")]
    pub drain: Duration,
    /// How long the cluster must stay healthy after each node's upgrade.
    #[serde(deserialize_with = "file::duration")]
    pub settle: Duration,
    /// How long the cluster may be unhealthy while no node is being restarted.
    #[serde(deserialize_with = "file::duration")]
    pub grace: Duration,
    /// The interval between health checks while the rollout waits for a maintenance window or for
    /// the end of the bake time. The bake time is the period for which upgraded clusters are
    /// observed.
    #[serde(deserialize_with = "file::duration")]
    pub interval: Duration,
    #[serde(deserialize_with = "file::duration")]
    pub max_standby_lag: Duration,
    /// The largest allowed lag of a journal member, in entries.
    pub max_journal_lag: u64,
    /// The maximum number of crashes that a cluster's upgraded nodes may have in total. Process
    /// exits, query processor crashes and session panics all count.
    pub max_crashes: u64,
    #[serde(deserialize_with = "file::command")]
    pub check: Option<Vec<String>>,
}

impl Default for Gates {
    fn default() -> Gates {
        Gates {
            timeout: Duration::from_mins(2),
            drain: Duration::from_secs(60),
            settle: Duration::from_secs(5),
            grace: Duration::from_secs(30),
            interval: Duration::from_secs(2),
            max_standby_lag: Duration::from_secs(60),
            max_journal_lag: 1_000,
            max_crashes: 0,
            check: None,
        }
    }
}

impl Policy {
    pub fn read(path: &Path) -> Result<Policy, PolicyError> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(MAXIMUM_BYTES + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAXIMUM_BYTES {
            return Err(PolicyError::TooLarge);
        }
        let path = std::path::absolute(path)?;
        Policy::parse(&bytes, path.parent().unwrap_or(&path))
    }

    /// Parses a policy file. Relative paths in it are resolved against `folder`.
    pub fn parse(bytes: &[u8], folder: &Path) -> Result<Policy, PolicyError> {
        let text = &exit::text::decode(bytes).map_err(|invalid| {
            let valid = invalid.lossy.chars().take_while(|one| *one != char::REPLACEMENT_CHARACTER);
            let line = valid.filter(|one| *one == '\n').count() + 1;
            PolicyError::Invalid { line, message: "the file is not UTF-8".to_owned() }
        })?;
        let invalid = |(offset, message): (usize, String)| PolicyError::Invalid {
            line: text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1,
            message,
        };
        let file: file::File = toml::from_str(text).map_err(|error| {
            invalid((error.span().map_or(0, |span| span.start), error.message().to_owned()))
        })?;
        if file.ring.is_empty() || file.cluster.is_empty() {
            return Err(PolicyError::Missing(if file.ring.is_empty() {
                "ring"
            } else {
                "cluster"
            }));
        }
        let rings = rings(file.ring).map_err(invalid)?;
        Ok(Policy {
            binary: file.binary.map(|binary| folder.join(binary)),
            finalize: file.finalize,
            gates: file.gates,
            clusters: clusters(file.cluster, &rings, folder).map_err(invalid)?,
            rings,
        })
    }
}

/// An error in the policy file: its byte offset and its message.
type Located = (usize, String);

fn unique_name(
    name: &toml::Spanned<String>,
    seen: &mut HashSet<String>,
) -> Result<String, Located> {
    let (offset, name) = (name.span().start, name.get_ref());
    if name.trim().is_empty() || name.contains(char::is_control) {
        return Err((offset, format!("invalid name {name:?}")));
    }
    match seen.insert(name.clone()) {
        true => Ok(name.clone()),
        false => Err((offset, format!("\"{name}\" appears twice"))),
    }
}

fn rings(entries: Vec<file::Ring>) -> Result<Vec<Ring>, Located> {
    let mut tags = HashSet::new();
    let ring = |entry: file::Ring| {
        let zone = entry.time_zone.unwrap_or(TimeZone::UTC);
        let schedule = Schedule { windows: entry.windows, zone };
        Ok(Ring { tag: unique_name(&entry.tag, &mut tags)?, bake: entry.bake, schedule })
    };
    entries.into_iter().map(ring).collect()
}

fn clusters(
    entries: Vec<file::Cluster>,
    rings: &[Ring],
    folder: &Path,
) -> Result<Vec<ClusterSpec>, Located> {
    let mut names = HashSet::new();
    let cluster = |entry: file::Cluster| {
        let name = unique_name(&entry.name, &mut names)?;
        let invalid =
            |message: &str| (entry.name.span().start, format!("cluster {name}: {message}"));
        if let Some(tag) = &entry.tag
            && !rings.iter().any(|ring| ring.tag == *tag.get_ref())
        {
            return Err((tag.span().start, format!("no ring has the tag \"{}\"", tag.get_ref())));
        }
        if entry.nodes.is_empty() {
            return Err(invalid("it has no nodes"));
        }
        let nodes = entry.nodes.iter().map(|one| node(&one.0, &entry, folder).map_err(invalid));
        let nodes = nodes.collect::<Result<_, _>>()?;
        Ok(ClusterSpec { name, tag: entry.tag.map(toml::Spanned::into_inner), id: entry.id, nodes })
    };
    entries.into_iter().map(cluster).collect()
}

fn node(
    node: &file::Node,
    cluster: &file::Cluster,
    folder: &Path,
) -> Result<NodeSpec, &'static str> {
    let link = node.link.as_ref().or(cluster.link.as_ref());
    if node.agent.is_some()
        && link.into_iter().chain([&node.data_dir]).any(|path| path.is_relative())
    {
        return Err("paths on another host must be absolute");
    }
    let service = match (node.restart.as_ref().or(cluster.restart.as_ref()), link) {
        (None, None) => None,
        (None, Some(_)) => return Err("link needs a restart command"),
        (Some(restart), None) if !restart.iter().any(|word| word.contains("{binary}")) => {
            return Err("restart needs a link or a {binary} argument, to choose the binary");
        }
        (Some(restart), link) => {
            Some(Service { restart: restart.clone(), link: link.map(|link| folder.join(link)) })
        }
    };
    Ok(NodeSpec { data_dir: folder.join(&node.data_dir), agent: node.agent.clone(), service })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const POLICY: &str = r#"binary = "new/quorate"
[gates]
settle = 7
check = ["true"]
[[ring]]
tag = "dev"
bake = "1h30min"
windows = ["Sat 02:00-06:00"]
time_zone = "Europe/Berlin"
[[cluster]]
name = "a"
tag = "dev"
restart = ["restart", "{binary}"]
nodes = [
  "one",
  { data_dir = "/two", agent = ["remote", "quorate"], link = "/link" },
]
"#;

    fn parse(text: &str) -> Result<Policy, PolicyError> {
        Policy::parse(text.as_bytes(), Path::new("/base"))
    }

    #[test]
    fn rollout_policy_accepts_utf16_and_crlf() {
        let text = POLICY.replace('\n', "\r\n");
        let units = std::iter::once(0xFEFF).chain(text.encode_utf16());
        let bytes = Vec::from_iter(units.flat_map(u16::to_le_bytes));
        let policy = Policy::parse(&bytes, Path::new("/base")).expect("valid");
        assert_eq!(policy.binary, Some("/base/new/quorate".into()));
        assert_eq!((policy.rings[0].bake.as_secs(), policy.gates.settle.as_secs()), (5_400, 7));
        let [local, remote] = &policy.clusters[0].nodes[..] else { panic!("two nodes") };
        assert_eq!(
            (local.data_dir.to_str(), remote.data_dir.to_str()),
            (Some("/base/one"), Some("/two"))
        );
        assert_eq!(remote.service.clone().and_then(|service| service.link), Some("/link".into()));
    }

    #[test]
    fn rollout_policy_errors_name_their_line() {
        for (right, wrong, expected) in [
            ("binary =", "program =", "line 1: unknown field `program`"),
            ("settle", "setle", "line 3: unknown field `setle`"),
            ("7", "-7", "line 3: value is out of range"),
            ("[\"true\"]", "\"true\"", "line 4: expected a command as a list"),
            ("[\"true\"]", "[]", "line 4: expected a command as a list"),
            ("1h30min", "soon", "line 7: expected a duration"),
            ("Sat 02", "Sat 25", "line 8: invalid window"),
            ("Berlin", "Atlantis", "line 9: unknown time zone"),
            (
                "[[cluster]]",
                "[[ring]]\ntag = \"dev\"\n[[cluster]]",
                "line 11: \"dev\" appears twice",
            ),
            ("\"a\"", "\"a", "line 11: "),
            ("\"dev\"\nrestart", "\"qa\"\nrestart", "line 12: no ring has the tag \"qa\""),
            (", \"{binary}\"", "", "line 11: cluster a: restart needs a link"),
            ("/two", "two", "line 11: cluster a: paths on another host"),
            ("agent", "ssh", "line 16: unknown field `ssh`"),
        ] {
            let text = POLICY.replace(right, wrong).replace('\n', "\r\n");
            let error = parse(&text).expect_err(wrong).to_string();
            assert!(error.starts_with(expected), "{wrong}: {error}");
        }
        assert_matches!(parse(""), Err(PolicyError::Missing("ring")));
        let binary = Policy::parse(b"\n\xff", Path::new("/")).expect_err("not text");
        assert_eq!(binary.to_string(), "line 2: the file is not UTF-8");
    }
}
