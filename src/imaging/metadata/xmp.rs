//! Reads the allow-listed fields from an XMP packet (ISO 16684-1) with `roxmltree`, and writes them
//! as a new packet.

use memchr::{memchr, memchr_iter, memchr2, memchr2_iter, memmem};
use roxmltree::{Document, Node};

use super::fields::{Fields, Property, without_controls};
use crate::limits::IMAGE_METADATA_BYTES_MAX;
use crate::loss::Loss;

/// Maximum number of tags and attributes. That allows Photoshop's list of 45,000 document
/// ancestors.
const MARKUP_MAX: usize = 100_000;
/// Maximum number of namespace declarations. The parser's memory is quadratic in it.
const NAMESPACES_MAX: usize = 1000;
/// Maximum [`parser_steps`]. Those ancestors take half of it, with 1.5 kB of namespaces.
const STEPS_MAX: u64 = 1 << 28;

const XML: &str = "http://www.w3.org/XML/1998/namespace";
const RDF: &str = "http://www.w3.org/1999/02/22-rdf-syntax-ns#";
const DC: Namespace = Namespace { prefix: "dc", uri: "http://purl.org/dc/elements/1.1/" };
const EXIF: Namespace = Namespace { prefix: "exif", uri: "http://ns.adobe.com/exif/1.0/" };
const PHOTOSHOP: Namespace =
    Namespace { prefix: "photoshop", uri: "http://ns.adobe.com/photoshop/1.0/" };
const TIFF: Namespace = Namespace { prefix: "tiff", uri: "http://ns.adobe.com/tiff/1.0/" };
const XMP: Namespace = Namespace { prefix: "xmp", uri: "http://ns.adobe.com/xap/1.0/" };

struct Namespace {
    prefix: &'static str,
    uri: &'static str,
}

/// The name of each property (IPTC Photo Metadata Standard).
const NAMES: [(Property, Namespace, &str); 9] = [
    (Property::Creator, DC, "creator"),
    (Property::Copyright, DC, "rights"),
    (Property::Credit, PHOTOSHOP, "Credit"),
    (Property::Title, DC, "title"),
    (Property::Caption, DC, "description"),
    (Property::Date, PHOTOSHOP, "DateCreated"),
    (Property::Latitude, EXIF, "GPSLatitude"),
    (Property::Longitude, EXIF, "GPSLongitude"),
    (Property::Keywords, DC, "subject"),
];
/// The names that some programs use instead. We only read them.
const ALIASES: [(Property, Namespace, &str); 5] = [
    (Property::Creator, TIFF, "Artist"),
    (Property::Copyright, TIFF, "Copyright"),
    (Property::Caption, TIFF, "ImageDescription"),
    (Property::Date, EXIF, "DateTimeOriginal"),
    (Property::Date, XMP, "CreateDate"),
];

/// Adds the fields of a packet to `fields`. Reports a packet that is corrupt or too large.
pub(super) fn read(packet: &[u8], fields: &mut Fields) {
    let Some(xml) = affordable_xml(packet) else { return fields.report(Loss::Caption) };
    let Ok(document) = Document::parse(&xml) else { return fields.report(Loss::Caption) };
    let Some(root) = document.descendants().find(|node| node.has_tag_name((RDF, "RDF"))) else {
        return;
    };
    for (property, namespace, name) in NAMES.into_iter().chain(ALIASES) {
        let name = (namespace.uri, name);
        let attributes = root.children().filter_map(|description| description.attribute(name));
        let elements = root.children().flat_map(|description| description.children());
        let values = elements.filter(|node| node.has_tag_name(name)).flat_map(values);
        fields.add(property, attributes.chain(values).map(str::to_owned));
    }
}

/// Returns the text of a property, or the items of its list. The default language comes first.
fn values<'a>(property: Node<'a, '_>) -> Vec<&'a str> {
    let mut nodes = match property.first_element_child() {
        Some(list) => list.children().filter(Node::is_element).collect(),
        None => vec![property],
    };
    nodes.sort_by_key(|node| node.attribute((XML, "lang")) != Some("x-default"));
    nodes.iter().filter_map(Node::text).collect()
}

/// Returns the XML without the padding and control characters that some writers add. Returns `None`
/// if it is not UTF-8, or if parsing it would take too much time or memory.
fn affordable_xml(packet: &[u8]) -> Option<String> {
    let find = |needle: &str| memmem::find(packet, needle.as_bytes());
    let (start, end) = ["x:xmpmeta", "x:xapmeta", "xmp:xmpmeta", "rdf:RDF"]
        .iter()
        .find_map(|name| {
            Some((find(&format!("<{name}"))?, find(&format!("</{name}>"))? + name.len() + 3))
        })
        .unwrap_or((0, packet.len()));
    let xml = packet.get(start..end)?;
    if xml.len() > IMAGE_METADATA_BYTES_MAX
        || memchr2_iter(b'<', b'=', xml).count() > MARKUP_MAX
        || memmem::find_iter(xml, b"xmlns").count() > NAMESPACES_MAX
        || parser_steps(xml) > STEPS_MAX
    {
        return None;
    }
    Some(without_controls(std::str::from_utf8(xml).ok()?))
}

/// Returns an upper bound of the bytes that the parser compares.
///
/// The parser compares each attribute with the others of its element. It also compares the names of
/// each element and attribute with the declared prefixes and namespaces.
fn parser_steps(xml: &[u8]) -> u64 {
    let declaration_bytes = |at: usize| {
        let rest = &xml[at..];
        let end = memchr2(b'"', b'\'', rest)
            .and_then(|open| Some(open + memchr(rest[open], &rest[open + 1..])?));
        end.unwrap_or(rest.len()) as u64
    };
    let declared: u64 = memmem::find_iter(xml, b"xmlns").map(declaration_bytes).sum();
    let tag_steps = |tag: &[u8]| {
        let names = 1 + memchr_iter(b'=', tag).count() as u64;
        names * (tag.len() as u64 + declared)
    };
    // An attribute's value cannot contain `<`, but it can contain `>`.
    xml.split(|byte| *byte == b'<').map(tag_steps).sum()
}

/// Returns the peak memory of [`read`].
pub(super) fn reading_bytes(packet_bytes: usize) -> usize {
    /// The densest markup, `<e/>x`, has five bytes and gives two nodes.
    const MARKUP_BYTES_MIN: usize = 5;
    const TREE_BYTES_PER_MARKUP: usize = 160;
    const TEXT_COPIES: usize = 6;
    let markup = (packet_bytes / MARKUP_BYTES_MIN).min(MARKUP_MAX);
    TREE_BYTES_PER_MARKUP * markup + TEXT_COPIES * packet_bytes.min(IMAGE_METADATA_BYTES_MAX)
}

/// Returns a packet that fits in a JPEG segment, or `None` if there is no text.
pub(super) fn write(fields: &Fields) -> Option<Vec<u8>> {
    let mut body = String::new();
    for (property, Namespace { prefix, .. }, name) in NAMES {
        let texts = fields.texts(property);
        let Some(first) = texts.first().map(|text| escape(text)) else { continue };
        let items = texts.iter().map(|text| format!("<rdf:li>{}</rdf:li>", escape(text)));
        let value = match property {
            Property::Creator => format!("<rdf:Seq>{}</rdf:Seq>", items.collect::<String>()),
            Property::Keywords => format!("<rdf:Bag>{}</rdf:Bag>", items.collect::<String>()),
            Property::Copyright | Property::Title | Property::Caption => {
                format!("<rdf:Alt><rdf:li xml:lang=\"x-default\">{first}</rdf:li></rdf:Alt>")
            }
            Property::Credit | Property::Date | Property::Latitude | Property::Longitude => first,
        };
        body += &format!("<{prefix}:{name}>{value}</{prefix}:{name}>\n");
    }
    if body.is_empty() {
        return None;
    }
    let declare = |Namespace { prefix, uri }| format!(" xmlns:{prefix}=\"{uri}\"");
    let declarations = [DC, EXIF, PHOTOSHOP].map(declare).concat();
    let packet = format!(
        "<?xpacket begin=\"\u{feff}\" id=\"W5M0MpCehiHzreSzNTczkc9d\"?>\n\
         <x:xmpmeta xmlns:x=\"adobe:ns:meta/\"><rdf:RDF xmlns:rdf=\"{RDF}\">\n\
         <rdf:Description rdf:about=\"\"{declarations}>\n{body}\
         </rdf:Description></rdf:RDF></x:xmpmeta>\n<?xpacket end=\"w\"?>"
    );
    Some(packet.into_bytes())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\r', "&#xD;")
}
