use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Whether a path belongs to the API and not to the page.
fn is_api(path: &str) -> bool {
    matches!(path, "/master" | "/metrics") || path.starts_with("/v1/")
}

#[tokio::test]
async fn every_route_is_in_the_document_and_the_reverse() {
    let rig = Rig::new(FakeLoop::Commits, &[]);
    // axum exposes the paths of a router only through `Debug`.
    let router = format!("{:?}", router(rig.context.clone()));
    let mut served: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for path in router.split('"').filter(|path| is_api(path)) {
        let refused = rig.send("TRACE", &path.replace(['{', '}'], ""), None, "").await;
        let allowed = refused.headers[header::ALLOW].to_str().expect("a text").to_lowercase();
        // Every `GET` route also supports `HEAD`.
        let methods = allowed.split(',').filter(|method| *method != "head").map(str::to_owned);
        served.insert(path.to_owned(), methods.collect());
    }
    assert!(served.len() > 20, "{router}");

    let document: Value =
        serde_json::from_str(&rig.get("/v1/openapi.json").await.text).expect("a document");
    let paths = document["paths"].as_object().expect("it has paths");
    let documented = paths.iter().map(|(path, operations)| {
        let operations = operations.as_object().expect("a path has operations");
        (path.clone(), operations.keys().cloned().collect())
    });
    assert_eq!(documented.collect::<BTreeMap<String, BTreeSet<String>>>(), served);
}
