//! Reads the allow-listed fields from an XMP packet (ISO 16684-1) with `roxmltree`, and writes them
//! as a new packet.

use itertools::Itertools as _;
use memchr::{memchr, memchr_iter, memchr2, memchr2_iter, memmem};
use roxmltree::{Document, Node};

use super::entered_xmp::{self, RDF, XML, escape};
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

const DC: Namespace = Namespace { prefix: "dc", uri: "http://purl.org/dc/elements/1.1/" };
const EXIF: Namespace = Namespace { prefix: "exif", uri: "http://ns.adobe.com/exif/1.0/" };
const PHOTOSHOP: Namespace =
    Namespace { prefix: "photoshop", uri: "http://ns.adobe.com/photoshop/1.0/" };
const TIFF: Namespace = Namespace { prefix: "tiff", uri: "http://ns.adobe.com/tiff/1.0/" };
const XMP: Namespace = Namespace { prefix: "xmp", uri: "http://ns.adobe.com/xap/1.0/" };
const RIGHTS: Namespace =
    Namespace { prefix: "xmpRights", uri: "http://ns.adobe.com/xap/1.0/rights/" };
const CC: Namespace = Namespace { prefix: "cc", uri: "http://creativecommons.org/ns#" };
const PLUS: Namespace = Namespace { prefix: "plus", uri: "http://ns.useplus.org/ldf/xmp/1.0/" };
const IPTC_CORE: Namespace =
    Namespace { prefix: "Iptc4xmpCore", uri: "http://iptc.org/std/Iptc4xmpCore/1.0/xmlns/" };
const IPTC_EXTENSION: Namespace =
    Namespace { prefix: "Iptc4xmpExt", uri: "http://iptc.org/std/Iptc4xmpExt/2008-02-29/" };

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Namespace {
    prefix: &'static str,
    uri: &'static str,
}

/// How XMP writes the value of a property.
#[derive(Clone, Copy)]
enum Form {
    Text,
    /// A text that may have translations. We keep only the default language.
    Translated,
    OrderedList,
    List,
    /// An address, in an attribute.
    Resource,
}

/// The name and the form of each property (IPTC Photo Metadata Standard).
const NAMES: [(Property, Namespace, &str, Form); 21] = [
    (Property::Creator, DC, "creator", Form::OrderedList),
    (Property::Copyright, DC, "rights", Form::Translated),
    (Property::Credit, PHOTOSHOP, "Credit", Form::Text),
    (Property::Title, DC, "title", Form::Translated),
    (Property::Caption, DC, "description", Form::Translated),
    (Property::Date, PHOTOSHOP, "DateCreated", Form::Text),
    (Property::Latitude, EXIF, "GPSLatitude", Form::Text),
    (Property::Longitude, EXIF, "GPSLongitude", Form::Text),
    (Property::UsageTerms, RIGHTS, "UsageTerms", Form::Translated),
    (Property::WebStatement, RIGHTS, "WebStatement", Form::Text),
    (Property::Licence, CC, "license", Form::Resource),
    (Property::CopyrightFlag, RIGHTS, "Marked", Form::Text),
    (Property::CopyrightStatus, PLUS, "CopyrightStatus", Form::Text),
    (Property::Instructions, PHOTOSHOP, "Instructions", Form::Text),
    (Property::DataMining, PLUS, "DataMining", Form::Text),
    (Property::OtherConstraints, PLUS, "OtherConstraints", Form::Translated),
    (Property::Headline, PHOTOSHOP, "Headline", Form::Text),
    (Property::Source, PHOTOSHOP, "Source", Form::Text),
    (Property::AltText, IPTC_CORE, "AltTextAccessibility", Form::Translated),
    (Property::DigitalSourceType, IPTC_EXTENSION, "DigitalSourceType", Form::Text),
    // They are last, so that many keywords leave room for the rest.
    (Property::Keywords, DC, "subject", Form::List),
];
/// The structure with the creator's contact, and the names of the fields that we keep of it.
const CONTACT: &str = "CreatorContactInfo";
const CONTACT_NAMES: [(Property, &str); 2] =
    [(Property::CreatorEmail, "CiEmailWork"), (Property::CreatorWebsite, "CiUrlWork")];
/// The number of each IPTC dataset beyond the allow-list that XMP has a name for.
const DATASET_NAMES: [(u8, Namespace, &str); 9] = [
    (15, PHOTOSHOP, "Category"),
    (85, PHOTOSHOP, "AuthorsPosition"),
    (90, PHOTOSHOP, "City"),
    (92, IPTC_CORE, "Location"),
    (95, PHOTOSHOP, "State"),
    (100, IPTC_CORE, "CountryCode"),
    (101, PHOTOSHOP, "Country"),
    (103, PHOTOSHOP, "TransmissionReference"),
    (122, PHOTOSHOP, "CaptionWriter"),
];
/// IPTC allows them at most 64 bytes. Up to this size, all of them fit beside the other texts.
const DATASET_BYTES_MAX: usize = 200;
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
    let descriptions = Vec::from_iter(root.children());
    descriptions.iter().for_each(|&it| entered_xmp::read(it, &mut fields.entered));
    let properties = descriptions.iter().flat_map(Node::children);
    // The fields of a structure are in its own element, or in an `rdf:Description` below that.
    let contact = properties.filter(|node| node.has_tag_name((IPTC_CORE.uri, CONTACT)));
    let contact = Vec::from_iter(contact.flat_map(|node| node.children().chain([node])));
    for (property, name) in CONTACT_NAMES {
        fields.add(property, texts_in(&contact, property, (IPTC_CORE.uri, name)));
    }
    let names = NAMES.map(|(property, namespace, name, _)| (property, namespace, name));
    for (property, namespace, name) in names.into_iter().chain(ALIASES) {
        fields.add(property, texts_in(&descriptions, property, (namespace.uri, name)));
    }
}

/// Returns the texts of `property`. It is the attribute or the child `name` of one of `parents`.
fn texts_in<'a>(
    parents: &'a [Node<'a, '_>],
    property: Property,
    name: (&'a str, &'a str),
) -> impl Iterator<Item = String> {
    let attributes = parents.iter().filter_map(move |parent| parent.attribute(name));
    let elements = parents.iter().flat_map(Node::children);
    let elements = elements.filter(move |node| node.has_tag_name(name));
    let values = elements.flat_map(move |element| values(element, property));
    attributes.chain(values).map(str::to_owned)
}

/// Returns the text of `element`, or the items of its list. The default language comes first.
fn values<'a>(element: Node<'a, '_>, property: Property) -> Vec<&'a str> {
    let mut nodes = match element.first_element_child() {
        Some(list) => list.children().filter(Node::is_element).collect(),
        None => vec![element],
    };
    nodes.sort_by_key(|node| node.attribute((XML, "lang")) != Some("x-default"));
    // The address of a creator, for example, must not reach a stego image.
    let may_be_address = property.is_only_for_copies();
    let value = |node: &Node<'a, '_>| match node.attribute((RDF, "resource")) {
        Some(address) if may_be_address => Some(address),
        _ => node.text(),
    };
    nodes.iter().filter_map(value).collect()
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
    // These three are declared even if unused: a retry must give a recorded copy the same bytes.
    let mut namespaces = vec![DC, EXIF, PHOTOSHOP];
    let is_entered = |it: Namespace, name| entered_xmp::has(&fields.entered, it.uri, name);
    let listed = NAMES.map(|(property, it, name, form)| (it, name, form, fields.texts(property)));
    // A WebP has no place for IPTC's datasets, and few programs read those of a PNG.
    let datasets = fields.entered.iptc.iter().unique_by(|(number, _)| number);
    let datasets = datasets.filter_map(|(number, text)| {
        let &(_, namespace, name) = DATASET_NAMES.iter().find(|(it, ..)| it == number)?;
        let texts = std::slice::from_ref(text);
        (escape(text).len() <= DATASET_BYTES_MAX).then_some((namespace, name, Form::Text, texts))
    });
    for (namespace, name, form, texts) in listed.into_iter().chain(datasets) {
        if !is_entered(namespace, name)
            && let Some(element) = element(&namespace, name, form, texts)
        {
            body += &element;
            namespaces.push(namespace);
        }
    }
    let contact: String = CONTACT_NAMES
        .into_iter()
        .filter_map(|(property, name)| {
            element(&IPTC_CORE, name, Form::Text, fields.texts(property))
        })
        .collect();
    if !contact.is_empty() && !is_entered(IPTC_CORE, CONTACT) {
        let tag = format!("{}:{CONTACT}", IPTC_CORE.prefix);
        body += &format!("<{tag} rdf:parseType=\"Resource\">\n{contact}</{tag}>\n");
        namespaces.push(IPTC_CORE);
    }
    let entered = entered_xmp::description(&fields.entered);
    if body.is_empty() && entered.is_empty() {
        return None;
    }
    let declare = |Namespace { prefix, uri }| format!(" xmlns:{prefix}=\"{uri}\"");
    let declarations: String = namespaces.into_iter().unique().map(declare).collect();
    let packet = format!(
        "<?xpacket begin=\"\u{feff}\" id=\"W5M0MpCehiHzreSzNTczkc9d\"?>\n\
         <x:xmpmeta xmlns:x=\"adobe:ns:meta/\"><rdf:RDF xmlns:rdf=\"{RDF}\">\n\
         <rdf:Description rdf:about=\"\"{declarations}>\n{body}\
         </rdf:Description>{entered}</rdf:RDF></x:xmpmeta>\n<?xpacket end=\"w\"?>"
    );
    Some(packet.into_bytes())
}

/// Returns a property as one line of XML, or `None` if it has no text.
fn element(namespace: &Namespace, name: &str, form: Form, texts: &[String]) -> Option<String> {
    let tag = format!("{}:{name}", namespace.prefix);
    let first = escape(texts.first()?);
    let items = texts.iter().map(|text| format!("<rdf:li>{}</rdf:li>", escape(text)));
    let value = match form {
        Form::Text => first,
        Form::Translated => {
            format!("<rdf:Alt><rdf:li xml:lang=\"x-default\">{first}</rdf:li></rdf:Alt>")
        }
        Form::OrderedList => format!("<rdf:Seq>{}</rdf:Seq>", items.collect::<String>()),
        Form::List => format!("<rdf:Bag>{}</rdf:Bag>", items.collect::<String>()),
        Form::Resource => {
            // No address has a quotation mark. An entity would exceed the bound of `written_bytes`.
            let address = first.replace('"', "'");
            return Some(format!("<{tag} rdf:resource=\"{address}\"/>\n"));
        }
    };
    Some(format!("<{tag}>{value}</{tag}>\n"))
}
