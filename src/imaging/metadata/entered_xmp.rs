//! Reads the XMP properties that somebody has entered, and writes each as new XML.

use roxmltree::Node;

use super::entered::{Entered, XmpProperty, is_encoded_data};

pub(super) const XML: &str = "http://www.w3.org/XML/1998/namespace";
pub(super) const RDF: &str = "http://www.w3.org/1999/02/22-rdf-syntax-ns#";
/// A region of an image, with a list of persons, has about ten levels.
const DEPTH_MAX: usize = 24;
/// Limits on the namespaces, so that their declarations fit in a JPEG segment.
const DECLARATIONS_MAX: usize = 64;
const NAMESPACE_BYTES_MAX: usize = 200;

/// A part of the address of each namespace about a gain map, a depth map, a video or a preview.
const OUTDATED_NAMESPACES: [&str; 11] = [
    "ns.adobe.com/hdr-gain-map/",
    "ns.adobe.com/xmp/note/",
    "ns.apple.com/HDRGainMap/",
    "ns.apple.com/depthData/",
    "ns.apple.com/pixeldatainfo/",
    "ns.google.com/photos/1.0/camera/",
    "ns.google.com/photos/1.0/container/",
    "ns.google.com/photos/1.0/depthmap/",
    "ns.google.com/photos/1.0/focus/",
    "ns.google.com/photos/1.0/image/",
    "ns.google.com/photos/dd/",
];
/// The properties that describe the original's file: each namespace with their names.
const OUTDATED_NAMES: [(&str, &str); 7] = [
    (
        "http://ns.adobe.com/tiff/1.0/",
        "Orientation ImageWidth ImageLength BitsPerSample Compression PhotometricInterpretation \
         SamplesPerPixel PlanarConfiguration YCbCrSubSampling TransferFunction NativeDigest",
    ),
    ("http://ns.adobe.com/exif/1.0/", "PixelXDimension PixelYDimension ColorSpace NativeDigest"),
    ("http://ns.adobe.com/photoshop/1.0/", "ColorMode ICCProfile LegacyIPTCDigest"),
    ("http://ns.adobe.com/xap/1.0/", "Thumbnails"),
    ("http://ns.adobe.com/xap/1.0/mm/", "InstanceID"),
    ("http://purl.org/dc/elements/1.1/", "format"),
    ("http://purl.org/dc/terms/", "provenance"),
];

/// Adds the properties of an `rdf:Description` that `entered` lacks.
pub(super) fn read(description: Node<'_, '_>, entered: &mut Entered) {
    for attribute in description.attributes() {
        let Some(uri) = attribute.namespace().filter(|uri| ![RDF, XML].contains(uri)) else {
            continue;
        };
        let name = (uri, attribute.name());
        if !attribute.value().trim().is_empty() && !is_encoded_data(attribute.value()) {
            add(name, attribute.range().len(), entered, |entered| {
                let tag = qualified(description, name, entered)?;
                Some(format!("<{tag}>{}</{tag}>", escape(attribute.value())))
            });
        }
    }
    for element in description.children().filter(Node::is_element) {
        let Some(uri) = element.tag_name().namespace() else { continue };
        if element.descendants().any(has_value) && !element.descendants().any(has_encoded_data) {
            let name = (uri, element.tag_name().name());
            add(name, element.range().len(), entered, |entered| write(element, 0, entered));
        }
    }
}

/// A blank property must not hide the value that IPTC or Exif has.
fn has_value(node: Node<'_, '_>) -> bool {
    let attributes = node.attributes().filter(|it| !matches!(it.name(), "lang" | "parseType"));
    let text = if node.is_text() { node.text() } else { None };
    attributes.map(|it| it.value()).chain(text).any(|value| !value.trim().is_empty())
}

fn has_encoded_data(node: Node<'_, '_>) -> bool {
    let text = if node.is_text() { node.text() } else { None };
    node.attributes().map(|it| it.value()).chain(text).any(is_encoded_data)
}

/// Adds the property that `write` returns, unless it is outdated, is known, or cannot fit.
fn add(
    (uri, name): (&str, &str),
    source_bytes: usize,
    entered: &mut Entered,
    write: impl FnOnce(&mut Entered) -> Option<String>,
) {
    let is_named = |&(it, names): &(&str, &str)| it == uri && names.split(' ').any(|it| it == name);
    let is_outdated = OUTDATED_NAMESPACES.iter().any(|part| uri.contains(part))
        || OUTDATED_NAMES.iter().any(is_named);
    // The properties in a JPEG's Extended XMP are not read.
    if name == "HasExtendedXMP" {
        entered.xmp.note_loss();
    }
    if is_outdated || has(entered, uri, name) {
        return;
    }
    let xml = if entered.xmp.can_hold(source_bytes) { write(entered) } else { None };
    let Some(xml) = xml else { return entered.xmp.note_loss() };
    entered.xmp.push(xml.len(), XmpProperty { namespace: uri.into(), name: name.into(), xml });
}

/// Returns true if `entered` has this property.
pub(super) fn has(entered: &Entered, uri: &str, name: &str) -> bool {
    entered.xmp.iter().any(|it| it.name == name && it.namespace == uri)
}

/// Returns `element` without its comments and its indentation, or `None` if it exceeds a limit.
fn write(element: Node<'_, '_>, depth: usize, entered: &mut Entered) -> Option<String> {
    if depth > DEPTH_MAX {
        return None;
    }
    let name = element.tag_name();
    let tag = qualified(element, (name.namespace()?, name.name()), entered)?;
    let mut xml = format!("<{tag}");
    for attribute in element.attributes() {
        let name = qualified(element, (attribute.namespace()?, attribute.name()), entered)?;
        let value = escape(attribute.value()).replace('"', "&quot;").replace('\n', "&#xA;");
        xml += &format!(" {name}=\"{value}\"");
    }
    xml.push('>');
    let is_text = element.first_element_child().is_none();
    for child in element.children() {
        if child.is_element() {
            xml += &write(child, depth + 1, entered)?;
        } else if is_text && child.is_text() {
            xml += &escape(child.text()?);
        }
    }
    Some(xml + &format!("</{tag}>"))
}

/// Returns a name with its prefix, or `None` if its namespace cannot be declared.
fn qualified(
    scope: Node<'_, '_>,
    (uri, name): (&str, &str),
    entered: &mut Entered,
) -> Option<String> {
    let known = entered.namespaces.iter().find(|(_, known)| known == uri);
    let prefix = match (uri, known) {
        (RDF, _) => "rdf".to_owned(),
        (XML, _) => "xml".to_owned(),
        (_, Some((prefix, _))) => prefix.clone(),
        (_, None) => declare(uri, scope.lookup_prefix(uri), &mut entered.namespaces)?,
    };
    Some(format!("{prefix}:{name}"))
}

/// Adds a namespace, and returns its prefix. That is `preferred` if it is free.
fn declare(
    uri: &str,
    preferred: Option<&str>,
    known: &mut Vec<(String, String)>,
) -> Option<String> {
    let is_plain =
        |text: &str| text.len() <= NAMESPACE_BYTES_MAX && !text.contains(['"', '&', '<']);
    if !is_plain(uri) || known.len() >= DECLARATIONS_MAX {
        return None;
    }
    let is_free =
        |it: &String| is_plain(it) && it != "rdf" && known.iter().all(|(other, _)| other != it);
    let numbered = (1..=DECLARATIONS_MAX).map(|number| format!("ns{number}"));
    let prefix = preferred.map(str::to_owned).into_iter().chain(numbered).find(is_free)?;
    known.push((prefix.clone(), uri.to_owned()));
    Some(prefix)
}

/// Returns an `rdf:Description` with all properties, or nothing if there is none.
pub(super) fn description(entered: &Entered) -> String {
    let body: String = entered.xmp.iter().map(|property| &property.xml[..]).collect();
    if body.is_empty() {
        return body;
    }
    let declare = |(prefix, uri): &(String, String)| format!(" xmlns:{prefix}=\"{uri}\"");
    let declarations: String = entered.namespaces.iter().map(declare).collect();
    format!("<rdf:Description rdf:about=\"\"{declarations}>{body}</rdf:Description>")
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#xD;")
}
