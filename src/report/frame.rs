//! The parts that the web pages of all reports share. Begin with [`page`].

use maud::{DOCTYPE, Markup, PreEscaped, html};
use stegcluster_api::record::escape_invisible;

const STYLE: &str = include_str!("page.css");
const POLICY: &str = "default-src 'none'; img-src data:; style-src 'unsafe-inline'";

/// Returns a printable web page, which can neither run scripts nor load anything.
pub fn page(title: &str, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (escape_invisible(title)) }
                style { (PreEscaped(STYLE)) }
            }
            body { (body) }
        }
    };
    page.into_string() + "\n"
}

/// Returns a table with a name and a value in each row.
pub fn facts(caption: Option<&str>, rows: &[(&str, impl AsRef<str>)]) -> Markup {
    html! {
        table {
            @if let Some(caption) = caption { caption { (escape_invisible(caption)) } }
            @for (name, value) in rows {
                tr { th scope="row" { (name) } td { (escape_invisible(value.as_ref())) } }
            }
        }
    }
}

/// Returns the first `chars_max` characters of `name`, with an ellipsis if it has more.
pub(crate) fn shortened(name: &str, chars_max: usize) -> String {
    match name.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}
