//! The checks before a rollout changes anything: compares the policy file and the saved progress
//! with the observed clusters.

use std::collections::{BTreeSet, HashMap};

use crate::observation::{Binary, ClusterView, Observation, Release};
use crate::policy::{ClusterSpec, Policy};
use crate::progress::{ClusterProgress, Hold, Phase, Progress};

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Refusal {
    #[error("cluster {cluster}: {reason}")]
    Cluster { cluster: String, reason: String },
    #[error(
        "cluster {cluster} is partly upgraded to {binary}; continue with that binary and cluster in the \
         policy, or undo it with --abort"
    )]
    Unfinished { cluster: String, binary: String },
}

/// Checks the policy and the saved progress against the clusters, and returns the progress from
/// which the rollout starts. `views` are in the order of the policy's clusters.
pub fn prepare(
    policy: &Policy,
    (binary, release): (&Binary, &Release),
    views: &[ClusterView],
    saved: Option<Progress>,
) -> Result<Progress, Refusal> {
    let mut saved = saved.unwrap_or_default();
    let is_same = saved.binary.sha256 == binary.sha256;
    for (name, cluster) in &saved.clusters {
        let is_listed = policy.clusters.iter().any(|spec| spec.name == *name);
        if cluster.is_unfinished() && !(is_same && is_listed) {
            let (cluster, binary) = (name.clone(), saved.binary.to_string());
            return Err(Refusal::Unfinished { cluster, binary });
        }
    }
    let mut progress = Progress { binary: binary.clone(), ..Progress::default() };
    let mut names = HashMap::new();
    for (spec, view) in policy.clusters.iter().zip(views) {
        let refused = |reason| Refusal::Cluster { cluster: spec.name.clone(), reason };
        let id = identify(spec, view).map_err(refused)?;
        if let Some(other) = names.insert(id.clone(), &spec.name) {
            return Err(refused(format!("it is the same cluster as {other}")));
        }
        if let Some(reason) =
            view.observed().find_map(|node| release.incompatibility(&node.identity))
        {
            return Err(refused(reason));
        }
        let known = saved.clusters.remove(&spec.name).filter(|_| is_same);
        let mut cluster = match resume(known, &id, view, binary).map_err(refused)? {
            Some(cluster) => cluster,
            None => begin(id, spec, view, release).map_err(refused)?,
        };
        cluster.tag = tag(policy, spec, view, &cluster.tag).map_err(refused)?;
        if view
            .observed()
            .all(|node| node.identity.cluster_version >= release.latest_cluster_version)
        {
            cluster.hold = Hold::Unneeded;
        }
        progress.clusters.insert(spec.name.clone(), cluster);
    }
    Ok(progress)
}

/// Checks that the saved progress matches the observed clusters, and returns the progress from
/// which `--abort` starts. Only the clusters that the abort will roll back must be reachable.
pub fn prepare_abort(
    policy: &Policy,
    views: &[ClusterView],
    mut saved: Progress,
) -> Result<Progress, Refusal> {
    let mut progress = Progress { binary: saved.binary, ..Progress::default() };
    for (spec, view) in policy.clusters.iter().zip(views) {
        let refused = |reason| Refusal::Cluster { cluster: spec.name.clone(), reason };
        let mut cluster = saved.clusters.remove(&spec.name).unwrap_or_default();
        if !policy.rings.iter().any(|ring| ring.tag == cluster.tag) {
            cluster.tag.clone_from(&policy.rings[0].tag);
        }
        if (cluster.is_unfinished() || matches!(cluster.phase, Phase::Baking { .. }))
            && identify(spec, view).map_err(refused)? != cluster.id
        {
            return Err(refused(format!("the rollout was on cluster {}", cluster.id)));
        }
        progress.clusters.insert(spec.name.clone(), cluster);
    }
    match saved.clusters.into_iter().find(|(_, cluster)| cluster.is_unfinished()) {
        Some((cluster, _)) => {
            let reason = "it is partly upgraded, but is not in the policy".to_owned();
            Err(Refusal::Cluster { cluster, reason })
        }
        None => Ok(progress),
    }
}

/// Returns the id of the cluster that the nodes in `spec` belong to. Fails unless they all belong
/// to the same cluster, and `spec` lists each of its members exactly once.
fn identify(spec: &ClusterSpec, view: &ClusterView) -> Result<String, String> {
    let (mut expected, mut seen) = (spec.id.clone(), BTreeSet::new());
    for (node, observed) in spec.nodes.iter().zip(&view.nodes) {
        let (identity, path) = (&observed.as_ref()?.identity, node.data_dir.display());
        let id = expected.get_or_insert_with(|| identity.cluster_id.clone());
        if !id.eq_ignore_ascii_case(&identity.cluster_id) {
            return Err(format!("{path} belongs to cluster {}, not {id}", identity.cluster_id));
        }
        if !seen.insert(identity.node_id) {
            return Err(format!("node {} is listed twice", identity.node_id));
        }
    }
    let mut members = view.statuses().flat_map(|status| &status.nodes);
    match members.find(|member| !seen.contains(&member.node_id)) {
        Some(member) => {
            Err(format!("node {} is a member, but is not in the policy", member.node_id))
        }
        None => Ok(expected.unwrap_or_default().to_ascii_lowercase()),
    }
}

/// Returns the cluster's saved rollout progress, if it still describes the cluster.
fn resume(
    saved: Option<ClusterProgress>,
    id: &str,
    view: &ClusterView,
    binary: &Binary,
) -> Result<Option<ClusterProgress>, String> {
    let Some(saved) = saved else { return Ok(None) };
    if saved.is_unfinished() && saved.id != id {
        return Err(format!("the interrupted rollout was on cluster {}, not {id}", saved.id));
    }
    let is_upgraded = |node: &Observation| node.process.is_none() || node.runs(binary);
    let is_valid = match saved.phase {
        Phase::Baking { .. } | Phase::Done => saved.id == id && view.observed().all(is_upgraded),
        _ => saved.is_unfinished(),
    };
    Ok(is_valid.then_some(saved))
}

fn begin(
    id: String,
    spec: &ClusterSpec,
    view: &ClusterView,
    release: &Release,
) -> Result<ClusterProgress, String> {
    let mut nodes = spec.nodes.iter().zip(view.observed());
    if let Some((node, _)) = nodes.find(|(_, observed)| observed.process.is_none()) {
        return Err(format!("no node is running on {}", node.data_dir.display()));
    }
    let is_older =
        |node: &Observation| node.identity.cluster_version < release.latest_cluster_version;
    let hold = if view.observed().any(is_older) { Hold::Needed } else { Hold::Unneeded };
    Ok(ClusterProgress { id, hold, ..ClusterProgress::default() })
}

/// Determines the tag of the ring (upgrade group) that the cluster belongs to. The tag comes from
/// the policy or from the nodes' `--tags`, and these must not contradict each other.
fn tag(
    policy: &Policy,
    spec: &ClusterSpec,
    view: &ClusterView,
    saved: &str,
) -> Result<String, String> {
    let is_ring = |tag: &&str| policy.rings.iter().any(|ring| ring.tag == *tag);
    let members = view.statuses().flat_map(|status| &status.nodes);
    let tags = members.flat_map(|member| &member.tags).map(String::as_str).filter(is_ring);
    let tags: Vec<&str> = tags.collect::<BTreeSet<_>>().into_iter().collect();
    match (spec.tag.as_deref(), &tags[..]) {
        (Some(tag), []) | (None, &[tag]) => Ok(tag.to_owned()),
        (Some(tag), &[own]) if tag == own => Ok(tag.to_owned()),
        (Some(tag), _) => Err(format!(
            "the policy tags it {tag}, but its nodes are tagged {}",
            tags.join(" and ")
        )),
        (None, []) if is_ring(&saved) => Ok(saved.to_owned()),
        (None, []) => Err("it has no ring's tag, in the policy or in its nodes' --tags".to_owned()),
        (None, _) => Err(format!("its nodes are tagged {}", tags.join(" and "))),
    }
}
