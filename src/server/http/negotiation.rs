//! Content negotiation (RFC 9110, section 12.5.1). Every route that can respond with JSON or with
//! raw bytes decides with [`negotiate`]. `docs/api.md` explains the rule to users.

use http::header::{ACCEPT, HeaderMap, HeaderName, HeaderValue, VARY};

use super::reply::Response;
use crate::service::ResponseForm;

/// The form of a response. `F` is an image format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Representation<F> {
    Json,
    /// Raw bytes. Has a format if the client does not like all formats equally.
    Raw(Option<F>),
}

impl<F: Copy + Default + PartialEq> Representation<F> {
    pub fn is_json(self) -> bool {
        self == Self::Json
    }

    pub fn response_form(self) -> ResponseForm {
        match self {
            Self::Json => ResponseForm::Json,
            Self::Raw(_) => ResponseForm::Raw,
        }
    }

    /// Returns the format of the image. The form's `field` overrides `Accept`, unless it is the
    /// default, `auto`: some generated clients always send that.
    pub fn format(self, field: Option<F>) -> F {
        let accepted = match self {
            Self::Json => None,
            Self::Raw(format) => format,
        };
        field.filter(|format| *format != F::default()).or(accepted).unwrap_or_default()
    }
}

/// How much a client wants a media type. Compares the fields in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    /// The `q` value in thousandths. 0 means "not acceptable".
    quality: u16,
    specificity: Specificity,
}

/// How exactly an entry of `Accept` names a media type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Specificity {
    #[default]
    Anything,
    Family,
    Exact,
}

/// Chooses between JSON and raw bytes. `formats` lists the image formats that the route can
/// produce, with their media types. If the client prefers some of them equally, the first one wins.
///
/// The result is JSON unless the client prefers raw bytes. So it is also JSON if the client accepts
/// neither, as on the routes that have only JSON.
pub fn negotiate<F: Copy>(headers: &HeaderMap, formats: &[(&str, F)]) -> Representation<F> {
    let preference = |specificity, ranges: &[&str]| {
        let quality = quality(headers, ACCEPT, ranges)?;
        Some(Preference { quality, specificity })
    };
    // The most specific entry that matches a media type gives its quality.
    let anything = preference(Specificity::Anything, &["*/*"]).unwrap_or_default();
    let json = preference(Specificity::Exact, &["application/json"])
        .or_else(|| preference(Specificity::Family, &["application/*"]))
        .unwrap_or(anything);
    let any_bytes = preference(Specificity::Family, &["application/octet-stream", "image/*"])
        .unwrap_or(anything);
    let of_format = |(media_type, _): &(&str, F)| {
        preference(Specificity::Exact, &[media_type]).unwrap_or(any_bytes)
    };
    let best = formats.iter().map(of_format).max().unwrap_or(any_bytes);
    if best.quality == 0 || best <= json {
        return Representation::Json;
    }
    if formats.iter().all(|format| of_format(format) == best) {
        return Representation::Raw(None);
    }
    let preferred = formats.iter().find(|format| of_format(format) == best);
    Representation::Raw(preferred.map(|(_, format)| *format))
}

/// Tells caches that `response` depends on `Accept`.
pub fn vary(mut response: Response) -> Response {
    response.headers_mut().append(VARY, HeaderValue::from_static("accept"));
    response
}

/// Returns the highest `q` value, in thousandths, that a header such as `Accept` gives to one of
/// `values`. Returns `None` if the header lists none of them.
pub fn quality(headers: &HeaderMap, name: HeaderName, values: &[&str]) -> Option<u16> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    let qualities = lines.flat_map(|line| line.split(',')).filter_map(|entry| {
        let entry = entry.to_ascii_lowercase();
        let mut parts = entry.split(';').map(str::trim);
        let is_listed = values.contains(&parts.next()?);
        let q = parts.find_map(|parameter| parameter.strip_prefix("q="));
        let q: f32 = q.map_or(1.0, |q| q.parse().unwrap_or(0.0));
        is_listed.then_some((q.clamp(0.0, 1.0) * 1000.0).round() as u16)
    });
    qualities.max()
}

#[cfg(test)]
mod tests {
    use stegcluster_types::CopyFormat;

    use super::Representation::{Json, Raw};
    use super::*;

    fn accept(value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(value))])
    }

    #[test]
    fn raw_bytes_are_sent_only_if_the_client_prefers_them() {
        let formats = [("image/png", "png"), ("image/jpeg", "jpeg")];
        assert_eq!(negotiate(&HeaderMap::new(), &formats), Json);
        for (value, expected) in [
            ("*/*", Json),
            ("application/*", Json),
            ("application/json, text/plain, */*", Json),
            ("application/json, image/jpeg, image/png", Json),
            ("application/json, image/png;q=0.9", Json),
            ("image/*;q=0.5, */*", Json),
            ("image/png;q=0", Json),
            ("image/png;q=many", Json),
            ("image/gif", Json),
            ("text/html", Json),
            ("image/*", Raw(None)),
            ("application/octet-stream", Raw(None)),
            ("image/*, */*", Raw(None)),
            ("image/png, image/jpeg", Raw(None)),
            ("application/json;q=0, */*", Raw(None)),
            ("image/jpeg", Raw(Some("jpeg"))),
            ("text/html, IMAGE/PNG; Q=0.5", Raw(Some("png"))),
            ("application/json;q=0.3, image/png;q=0.9", Raw(Some("png"))),
            ("image/png;q=0.5, image/jpeg", Raw(Some("jpeg"))),
            ("image/png;q=0, image/*", Raw(Some("jpeg"))),
        ] {
            assert_eq!(negotiate(&accept(value), &formats), expected, "{value}");
        }
    }

    #[test]
    fn format_field_overrides_accept_unless_it_is_auto() {
        let png = Raw(Some(CopyFormat::Png));
        assert_eq!(png.format(Some(CopyFormat::Jpeg)), CopyFormat::Jpeg);
        assert_eq!(png.format(Some(CopyFormat::Auto)), CopyFormat::Png);
        assert_eq!(Json.format(None::<CopyFormat>), CopyFormat::Auto);
    }
}
