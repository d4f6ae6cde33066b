//! Tells an XML document from other XML content. Names and entities are not checked.

/// Whether `text` has exactly one root element, and no text beside it.
pub(super) fn is_document(text: &str) -> bool {
    root_elements(text.trim_start_matches('\u{feff}')) == Some(1)
}

/// `None` if the tags are not balanced, or if there is text outside of all elements.
fn root_elements(mut rest: &str) -> Option<usize> {
    let (mut roots, mut depth, mut in_doctype) = (0, 0_usize, false);
    while let Some((text, markup)) = rest.split_once('<') {
        limits::check();
        if in_doctype {
            in_doctype = !text.contains(']');
        } else if depth == 0 && !text.trim_ascii().is_empty() {
            return None;
        }
        rest = if markup.starts_with("!--") {
            markup.split_once("-->")?.1
        } else if markup.starts_with('?') {
            markup.split_once("?>")?.1
        } else if markup.starts_with("![CDATA[") {
            markup.split_once("]]>").filter(|_| depth > 0)?.1
        } else {
            let (tag, after) = markup.split_at(tag_end(markup)? + 1);
            if tag.starts_with('!') {
                in_doctype |= tag.ends_with('[');
            } else if tag.starts_with('/') {
                depth = depth.checked_sub(1)?;
            } else {
                roots += usize::from(depth == 0);
                depth += usize::from(!tag.ends_with("/>"));
            }
            after
        };
    }
    (depth == 0 && rest.trim_ascii().is_empty()).then_some(roots)
}

/// The position of the first `>` outside of quotes, or of the `[` that opens a document type's
/// declarations.
fn tag_end(markup: &str) -> Option<usize> {
    let mut quote = None;
    markup.bytes().position(|byte| {
        if quote == Some(byte) {
            quote = None;
        } else if matches!(byte, b'"' | b'\'') {
            quote.get_or_insert(byte);
        }
        quote.is_none() && matches!(byte, b'>' | b'[')
    })
}
