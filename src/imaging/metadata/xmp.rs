//! Reads the allow-listed XMP properties (ISO 16684-1), and writes them as a new packet.

use std::borrow::Cow;
use std::sync::OnceLock;

use memchr::{memchr_iter, memmem};
use roxmltree::{Document, Node, ParsingOptions};
use serde::{Deserialize, Serialize};

use super::budget::{
    LARGE_PACKET_STEPS_MAX, LARGE_PACKETS_MAX, PACKET_BYTES_MAX, SMALL_PACKET_BYTES_MAX,
    SMALL_PACKET_STEPS_MAX, parser_steps,
};
use super::policy::{CONTAINER_BYTES_MAX, Filter, MetadataPolicy, contains_any};
use crate::loss::Loss;

const NODES_MAX: u32 = 200_000;
/// Maximum number of attributes in one element, and of namespace declarations in one packet. The
/// parser's time is quadratic in both.
const ATTRIBUTES_MAX: usize = 1000;
/// Maximum nesting of elements within a property.
const DEPTH_MAX: usize = 12;
const PROPERTIES_MAX: usize = 400;
const NAME_BYTES_MAX: usize = 64;

const RDF: &str = "http://www.w3.org/1999/02/22-rdf-syntax-ns#";
const XML: &str = "http://www.w3.org/XML/1998/namespace";

/// The namespaces with allow-listed properties, each with its usual prefix.
const NAMESPACES: [(&str, &str); 15] = [
    ("dc", "http://purl.org/dc/elements/1.1/"),
    ("xmpRights", "http://ns.adobe.com/xap/1.0/rights/"),
    ("cc", "http://creativecommons.org/ns#"),
    ("plus", "http://ns.useplus.org/ldf/xmp/1.0/"),
    ("Iptc4xmpCore", "http://iptc.org/std/Iptc4xmpCore/1.0/xmlns/"),
    ("Iptc4xmpExt", "http://iptc.org/std/Iptc4xmpExt/2008-02-29/"),
    ("photoshop", "http://ns.adobe.com/photoshop/1.0/"),
    ("lr", "http://ns.adobe.com/lightroom/1.0/"),
    ("xmp", "http://ns.adobe.com/xap/1.0/"),
    ("tiff", "http://ns.adobe.com/tiff/1.0/"),
    ("exif", "http://ns.adobe.com/exif/1.0/"),
    ("exifEX", "http://cipa.jp/exif/1.0/"),
    ("aux", "http://ns.adobe.com/exif/1.0/aux/"),
    ("GPano", "http://ns.google.com/photos/1.0/panorama/"),
    ("drone-dji", "http://www.dji.com/drone-dji/1.0/"),
];

/// Returns the prefix of an allow-listed property or structure field.
fn allowed_prefix(uri: Option<&str>, name: &str, policy: MetadataPolicy) -> Option<&'static str> {
    let (prefix, _) = NAMESPACES.iter().find(|(_, known)| Some(*known) == uri)?;
    let is_in = |names: &str| names.split(' ').any(|known| known == name);
    let is_allowed = match *prefix {
        _ if name.len() > NAME_BYTES_MAX => false,
        _ if is_gps(name) => policy == MetadataPolicy::Keep,
        _ if is_place(name) && policy != MetadataPolicy::Keep => false,
        "dc" => name != "format",
        "xmpRights" | "cc" | "plus" | "Iptc4xmpCore" | "Iptc4xmpExt" | "GPano" => true,
        "photoshop" => is_in(
            "AuthorsPosition CaptionWriter Category City Country Credit DateCreated Headline \
             Instructions Source State SupplementalCategories TransmissionReference Urgency",
        ),
        "lr" => name == "hierarchicalSubject",
        "xmp" => is_in(
            "Author CreateDate CreatorTool Description Identifier Label MetadataDate ModifyDate \
             Rating Title",
        ),
        "tiff" => is_in(
            "Artist Copyright DateTime ImageDescription Make Model Orientation ResolutionUnit \
             Software XResolution YResolution",
        ),
        "exif" | "exifEX" => {
            !name.contains("Serial")
                && !is_in(
                    "CFAPattern CompressedBitsPerPixel DeviceSettingDescription ImageUniqueID \
                     MakerNote NativeDigest OECF RelatedSoundFile SpatialFrequencyResponse \
                     SubjectArea SubjectLocation",
                )
        }
        "aux" => is_in("Firmware FlashCompensation Lens LensID LensInfo OwnerName"),
        _ => false,
    };
    is_allowed.then_some(prefix)
}

/// Returns true for the properties with a place or a postal address, such as `photoshop:City`,
/// `Iptc4xmpExt:LocationShown` and `plus:LicensorStreetAddress`.
fn is_place(name: &str) -> bool {
    const WORDS: [&str; 10] = [
        "Address",
        "CiAdr",
        "City",
        "Country",
        "LicensorRegion",
        "Location",
        "PostalCode",
        "Province",
        "Sublocation",
        "WorldRegion",
    ];
    matches!(name, "State" | "coverage") || WORDS.iter().any(|word| name.contains(word))
}

fn is_gps(name: &str) -> bool {
    name.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("gps")) || is_coordinate(name)
}

fn is_coordinate(name: &str) -> bool {
    // DJI misspells the longitude.
    ["atitude", "ongitude", "ongtitude"].iter().any(|end| name.ends_with(end))
        && !name.contains("Exposure")
}

/// Returns true if the property is a latitude or longitude other than zero.
pub(super) fn is_position(name: &str, value: &str) -> bool {
    // Ignore the denominators in `0/1, 0/1, 0/1`.
    let mut numerators = value.split(',').filter_map(|number| number.split('/').next());
    is_coordinate(name) && numerators.any(|text| text.contains(|digit| matches!(digit, '1'..='9')))
}

/// A top-level property.
struct Property {
    /// The prefix and the local name, as in `dc:title`.
    name: String,
    /// The whole element.
    xml: String,
}

/// The allow-listed XMP properties of an image.
#[derive(Default)]
pub(super) struct Xmp {
    properties: Vec<Property>,
    /// The [`parser_steps`] of the packets that were parsed.
    steps: u64,
    large_packets: usize,
}

/// The allow-listed part of a large packet, as a small packet.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReducedXmp {
    packet: String,
    losses: Vec<Loss>,
}

/// Runs [`reduce_xmp`] elsewhere, and returns `None` if that fails.
type Reducer = fn(&[u8], MetadataPolicy) -> Option<ReducedXmp>;

static ISOLATED_REDUCER: OnceLock<Reducer> = OnceLock::new();

/// Makes this process pass large packets to `reducer`, instead of parsing them.
pub(crate) fn isolate_xmp(reducer: Reducer) {
    ISOLATED_REDUCER.get_or_init(|| reducer);
}

/// Parses a large packet in this process.
pub(crate) fn reduce_xmp(packet: &[u8], policy: MetadataPolicy) -> ReducedXmp {
    let mut filter = Filter::new(policy);
    let mut xmp = Xmp::default();
    xmp.parse(packet, LARGE_PACKET_STEPS_MAX, &mut filter);
    let packet = xmp.to_bytes(&mut filter).unwrap_or_default();
    ReducedXmp { packet: String::from_utf8_lossy(&packet).into_owned(), losses: filter.losses }
}

impl Xmp {
    /// Adds the allow-listed properties of a packet. The first value of a property wins.
    pub fn read(&mut self, packet: &[u8], filter: &mut Filter) {
        if filter.policy == MetadataPolicy::Drop {
            return;
        }
        if packet.len() <= SMALL_PACKET_BYTES_MAX {
            return self.parse(packet, SMALL_PACKET_STEPS_MAX, filter);
        }
        self.large_packets += 1;
        let reduced = match ISOLATED_REDUCER.get() {
            _ if self.large_packets > LARGE_PACKETS_MAX || packet.len() > PACKET_BYTES_MAX => None,
            Some(reducer) => reducer(packet, filter.policy),
            None => Some(reduce_xmp(packet, filter.policy)),
        };
        let Some(reduced) = reduced else { return report_unread(packet, filter) };
        reduced.losses.into_iter().for_each(|loss| filter.report(loss));
        // The child is not trusted, so its packet is filtered again.
        self.parse(reduced.packet.as_bytes(), SMALL_PACKET_STEPS_MAX, filter);
    }

    /// Like [`Self::read`], but in this process. All packets together may take `steps_max`.
    fn parse(&mut self, packet: &[u8], steps_max: u64, filter: &mut Filter) {
        let packet = &*to_utf8(packet);
        let text = well_formed_part(packet).unwrap_or_default();
        let Some(steps) = parser_steps(text.as_bytes(), steps_max - self.steps) else {
            // The estimate has used up the budget.
            self.steps = steps_max;
            return report_unread(packet, filter);
        };
        self.steps += steps;
        let options = ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() };
        let Ok(document) = Document::parse_with_options(&text, options) else {
            return report_unread(packet, filter);
        };
        if document.descendants().any(|node| {
            is_position(node.tag_name().name(), node.text().unwrap_or_default())
                || node.attributes().any(|field| is_position(field.name(), field.value()))
        }) {
            filter.report(Loss::Gps);
        }
        let root = document.descendants().find(|node| node.has_tag_name((RDF, "RDF")));
        for description in root.iter().flat_map(Node::children) {
            for field in description.attributes() {
                self.add(field.namespace(), field.name(), filter, |name, filter| {
                    Some(format!("<{name}>{}</{name}>", accepted(field.value(), filter)?))
                });
            }
            for node in description.children() {
                let tag = node.tag_name();
                self.add(tag.namespace(), tag.name(), filter, |name, filter| {
                    element(node, name, 0, filter)
                });
            }
        }
    }

    /// Adds a property if it is allow-listed and new. `to_xml` gets the name with its prefix.
    fn add(
        &mut self,
        uri: Option<&str>,
        name: &str,
        filter: &mut Filter,
        to_xml: impl FnOnce(&str, &mut Filter) -> Option<String>,
    ) {
        let Some(prefix) = allowed_prefix(uri, name, filter.policy) else { return };
        let name = format!("{prefix}:{name}");
        if self.has(&name) {
            return;
        }
        match (self.properties.len() < PROPERTIES_MAX).then(|| to_xml(&name, filter)).flatten() {
            Some(xml) => self.properties.push(Property { name, xml }),
            None => report_removal(&name, filter),
        }
    }

    /// Returns true if a property is neither a camera setting, nor a date or a rating.
    pub fn has_free_text(&self) -> bool {
        self.properties.iter().any(|Property { name, .. }| match name.split_once(':') {
            Some(("exif" | "exifEX" | "aux" | "GPano" | "tiff" | "xmp", name)) => {
                const TEXTS: [&str; 7] =
                    ["Artist", "Author", "Comment", "Copyright", "Description", "Label", "Title"];
                TEXTS.iter().any(|text| name.ends_with(text))
            }
            Some(_) | None => !name.contains("Date"),
        })
    }

    fn has(&self, name: &str) -> bool {
        self.properties.iter().any(|property| property.name == name)
    }

    /// Adds a property with text from another container, unless the property exists. `name` must
    /// have an allow-listed prefix.
    pub fn add_missing(&mut self, name: &str, texts: &[String]) {
        let texts: Vec<_> = texts.iter().filter(|text| !text.trim().is_empty()).collect();
        let Some(first) = texts.first() else { return };
        if self.has(name) {
            return;
        }
        let list = |kind: &str| {
            let items = texts.iter().map(|text| format!("<rdf:li>{}</rdf:li>", escape(text)));
            format!("<rdf:{kind}>{}</rdf:{kind}>", items.collect::<String>())
        };
        let value = match name {
            "dc:creator" => list("Seq"),
            "dc:subject" | "photoshop:SupplementalCategories" => list("Bag"),
            "dc:title"
            | "dc:description"
            | "dc:rights"
            | "xmpRights:UsageTerms"
            | "exif:UserComment" => {
                let lines: Vec<_> = texts.iter().map(|text| escape(text)).collect();
                let text = lines.join("&#xA;");
                format!("<rdf:Alt><rdf:li xml:lang=\"x-default\">{text}</rdf:li></rdf:Alt>")
            }
            _ => escape(first),
        };
        let xml = format!("<{name}>{value}</{name}>");
        self.properties.push(Property { name: name.to_owned(), xml });
    }

    /// Removes the properties that a rotation of the pixels makes wrong.
    pub fn remove_geometry(&mut self) {
        let stale = ["tiff:Orientation", "exif:PixelXDimension", "exif:PixelYDimension"];
        self.properties.retain(|property| !stale.contains(&property.name.as_str()));
    }

    /// Returns the packet, or `None` if no property is left. Leaves out the largest properties
    /// until the packet fits in a JPEG segment.
    pub fn to_bytes(&self, filter: &mut Filter) -> Option<Vec<u8>> {
        let mut properties: Vec<_> = self.properties.iter().collect();
        properties.sort_by_key(|property| property.xml.len());
        let mut body = String::new();
        for Property { name, xml } in properties {
            if body.len() + xml.len() < CONTAINER_BYTES_MAX {
                body.extend([xml, "\n"]);
            } else {
                report_removal(name, filter);
            }
        }
        let declarations: String = NAMESPACES
            .iter()
            .filter(|(prefix, _)| body.contains(&format!("{prefix}:")))
            .map(|(prefix, uri)| format!(" xmlns:{prefix}=\"{uri}\""))
            .collect();
        let packet = format!(
            "<?xpacket begin=\"\u{feff}\" id=\"W5M0MpCehiHzreSzNTczkc9d\"?>\n\
             <x:xmpmeta xmlns:x=\"adobe:ns:meta/\"><rdf:RDF xmlns:rdf=\"{RDF}\">\n\
             <rdf:Description rdf:about=\"\"{declarations}>\n{body}\
             </rdf:Description></rdf:RDF></x:xmpmeta>\n<?xpacket end=\"w\"?>"
        );
        (!body.is_empty()).then(|| packet.into_bytes())
    }
}

/// Reports what a packet that cannot be parsed seems to contain.
fn report_unread(packet: &[u8], filter: &mut Filter) {
    let captions: [&[u8]; 6] =
        [b":creator", b":rights", b":description", b":title", b":Credit", b":UsageTerms"];
    if contains_any(packet, &captions) {
        filter.report(Loss::Caption);
    }
    if names_latitude(packet) {
        filter.report(Loss::Gps);
    }
}

/// Returns true if a packet seems to have a position, without parsing it.
pub(super) fn names_latitude(packet: &[u8]) -> bool {
    contains_any(packet, &[b":GPSLatitude", b":GpsLatitude", b":Latitude"])
}

/// Reports the removal of a property, unless it is only a camera setting.
fn report_removal(name: &str, filter: &mut Filter) {
    if !["exif", "aux:", "GPano:"].iter().any(|prefix| name.starts_with(prefix)) {
        filter.report(Loss::Caption);
    }
}

/// Converts a UTF-16 packet to UTF-8. Returns other packets unchanged.
fn to_utf8(packet: &[u8]) -> Cow<'_, [u8]> {
    let order = match packet {
        _ if packet.len() > PACKET_BYTES_MAX => return packet.into(),
        [0, b'<', ..] | [0xfe, 0xff, ..] => u16::from_be_bytes,
        [b'<', 0, ..] | [0xff, 0xfe, ..] => u16::from_le_bytes,
        _ => return packet.into(),
    };
    let units: Vec<_> = packet.as_chunks().0.iter().copied().map(order).collect();
    String::from_utf16_lossy(&units).into_bytes().into()
}

/// Returns the XML without the padding and control characters that some writers add. Returns `None`
/// if parsing would take too much time or memory.
fn well_formed_part(packet: &[u8]) -> Option<String> {
    let find = |needle: &str| memmem::find(packet, needle.as_bytes());
    let (start, end) = ["x:xmpmeta", "x:xapmeta", "xmp:xmpmeta", "rdf:RDF"]
        .iter()
        .find_map(|name| {
            Some((find(&format!("<{name}"))?, find(&format!("</{name}>"))? + name.len() + 3))
        })
        .unwrap_or((0, packet.len()));
    let xml = packet.get(start..end)?;
    let is_cheap = xml.len() <= PACKET_BYTES_MAX
        && memmem::find_iter(xml, b"xmlns").count() <= ATTRIBUTES_MAX
        && xml.split(|byte| *byte == b'<').all(|tag| {
            tag.len() <= ATTRIBUTES_MAX || memchr_iter(b'=', tag).count() <= ATTRIBUTES_MAX
        });
    is_cheap.then(|| String::from_utf8_lossy(xml).replace(is_forbidden, " "))
}

/// Returns true if XML 1.0 forbids the character.
fn is_forbidden(character: char) -> bool {
    matches!(character, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}')
}

/// Returns an element with its allow-listed fields, or `None` if one of its texts is rejected.
fn element(node: Node<'_, '_>, name: &str, depth: usize, filter: &mut Filter) -> Option<String> {
    let policy = filter.policy;
    let qualified = |uri: Option<&str>, name: &str| {
        let prefix = match (uri?, name) {
            (XML, "lang") => "xml",
            (RDF, "Alt" | "Bag" | "Seq" | "li" | "Description") => "rdf",
            (RDF, "parseType" | "resource" | "value") => "rdf",
            _ => allowed_prefix(uri, name, policy)?,
        };
        Some(format!("{prefix}:{name}"))
    };
    if depth > DEPTH_MAX {
        return None;
    }
    let mut xml = format!("<{name}");
    for field in node.attributes() {
        if let Some(name) = qualified(field.namespace(), field.name()) {
            xml += &format!(" {name}=\"{}\"", accepted(field.value(), filter)?);
        }
    }
    xml.push('>');
    if node.first_element_child().is_none() {
        let texts = node.children().filter(Node::is_text).filter_map(|child| child.text());
        xml += &accepted(&texts.collect::<String>(), filter)?;
    }
    for child in node.children() {
        // Remove only this item, so that the other keywords of a list stay.
        if child.is_element() && child.text().is_some_and(|it| filter.removes_geotag(it.as_bytes()))
        {
            continue;
        }
        if let Some(name) = qualified(child.tag_name().namespace(), child.tag_name().name()) {
            xml += &element(child, &name, depth + 1, filter)?;
        }
    }
    (xml.len() <= CONTAINER_BYTES_MAX).then(|| format!("{xml}</{name}>"))
}

/// Returns the escaped text, if `filter` accepts it.
fn accepted(text: &str, filter: &mut Filter) -> Option<String> {
    filter.accepts(text.as_bytes()).then(|| escape(text))
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\t' | '\n' | '\r' => escaped += &format!("&#x{:X};", u32::from(character)),
            _ if is_forbidden(character) => escaped.push(' '),
            _ => escaped.push(character),
        }
    }
    escaped
}
