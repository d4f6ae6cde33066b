//! Blue/green deployments and staged upgrades of clusters.
