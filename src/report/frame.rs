//! The parts that the web pages of all reports share.

use maud::{DOCTYPE, Html, html};
use stegcluster_api::record::escape_invisible;

const STYLE: &str = include_str!("page.css");
const POLICY: &str = "default-src 'none'; img-src data:; style-src 'unsafe-inline'";

/// Returns a printable web page, which can neither run scripts nor load anything.
pub fn page(title: &str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (escape_invisible(title)) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body { (body) }
        }
    };
    page.into_string() + "\n"
}

/// Returns true if `start` is the start of a [`page`] whose title begins with `prefix`.
pub fn has_title(start: &str, prefix: &str) -> bool {
    let model = page(prefix, &Html::default());
    model.split("</title>").next().is_some_and(|head| start.starts_with(head))
}

/// Returns a table with a name and a value in each row.
pub fn facts(caption: Option<&str>, rows: &[(&str, impl AsRef<str>)]) -> Html {
    html! {
        table {
            @if let Some(caption) = caption { caption { (escape_invisible(caption)) } }
            @for (name, value) in rows {
                tr { th scope="row" { (name) } td { (escape_invisible(value.as_ref())) } }
            }
        }
    }
}

/// Keeps `chars_max` characters of `name`, and replaces the others with an ellipsis. It cuts the
/// middle, because similar names often differ only at the end.
pub(crate) fn shortened(name: &str, chars_max: usize) -> String {
    let chars: Vec<char> = name.chars().collect();
    if chars.len() <= chars_max {
        return name.to_owned();
    }
    let start = &chars[..chars_max.div_ceil(2)];
    let end = &chars[chars.len() - chars_max / 2..];
    start.iter().chain(&['…']).chain(end).collect()
}
