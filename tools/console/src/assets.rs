//! The files of `web/`, compiled into the binary.

use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

macro_rules! embed {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../web/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "api.js",
    "chart.js",
    "cluster.js",
    "demo.js",
    "dom.js",
    "editor.js",
    "format.js",
    "icon.svg",
    "index.html",
    "login.js",
    "main.js",
    "pages/activity.js",
    "pages/backups.js",
    "pages/contention.js",
    "pages/events.js",
    "pages/overview.js",
    "pages/resources.js",
    "pages/schema.js",
    "pages/topology.js",
    "plan.js",
    "results.js",
    "scope.js",
    "style.css",
    "table.js",
    "vendor/uplot/LICENSE",
    "vendor/uplot/uPlot.esm.js",
    "vendor/uplot/uPlot.min.css",
];

pub fn router() -> Router {
    Router::new().route("/", get(|| async { file("index.html") })).route(
        "/console/assets/{*path}",
        get(|Path(path): Path<String>| async move { file(&path) }),
    )
}

fn file(path: &str) -> Response {
    let Some((_, text)) = FILES.iter().find(|(name, _)| *name == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    ([(header::CONTENT_TYPE, content_type)], *text).into_response()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn every_file_that_a_browser_needs_is_embedded() {
        let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("web");
        let (mut folders, mut found) = (vec![root.clone()], Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                match path.is_dir() {
                    true => folders.push(path),
                    false => found.push(path.strip_prefix(&root).unwrap().display().to_string()),
                }
            }
        }
        found.retain(|path| !path.ends_with(".d.ts"));
        found.sort();
        assert_eq!(found, FILES.iter().map(|(path, _)| *path).collect::<Vec<_>>());
    }
}
