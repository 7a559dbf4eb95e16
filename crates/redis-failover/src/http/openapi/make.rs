//! Makes the document from the types that are served.

use super::document::Document;
use super::operations::describe;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/openapi/openapi.json");

#[test]
fn the_openapi_file_matches_the_types() {
    let mut document = Document::new();
    describe(&mut document);
    let made = format!("{:#}\n", document.finish());
    if made != super::DOCUMENT {
        std::fs::write(FILE, made).expect("the source can be written");
        panic!(
            "{FILE} was out of date. It has been written again: look at the difference, and commit it"
        );
    }
}
