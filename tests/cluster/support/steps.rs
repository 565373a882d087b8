//! What a user does with a running cluster: runs a command, marks a copy, crops it and traces it.

use std::io::Cursor;
use std::process::{Output, Stdio};
use std::time::Duration;

use stegcluster_api::trace::TraceResponse;

use super::{Client, Cluster, command};

/// A full search takes seconds in a debug build, and much longer beside other tests.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs a command against the first node. Returns its exit code and combined output.
pub fn run(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String) {
    let servers = format!("--servers=127.0.0.1:{}", cluster.nodes[0].http_port);
    let all = args.iter().map(|arg| (*arg).to_owned()).chain([servers]);
    let mut command = command(&all.collect::<Vec<_>>());
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output();
    let Output { status, stdout, stderr } = output.unwrap();
    (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// Runs a command, asserts its exit code, and returns its output.
#[track_caller]
pub fn expect(cluster: &Cluster, code: i32, args: &[&str]) -> String {
    let (found, text) = run(cluster, args);
    assert_eq!(found, Some(code), "{args:?}: {text}");
    text
}

/// Like [`expect`], and also asserts that the output contains `part`.
#[track_caller]
pub fn expect_output(cluster: &Cluster, args: &[&str], code: i32, part: &str) -> String {
    let text = expect(cluster, code, args);
    assert!(text.contains(part), "{args:?}: {text}");
    text
}

pub fn mark(client: &Client, recipient: &str) -> Vec<u8> {
    let image = stegcluster_stego::default_cover();
    let fields: [(&str, &[u8]); 2] = [("file", image), ("for", recipient.as_bytes())];
    let reply = client.form("/api/v1/mark", &[("accept", "image/*")], &fields).unwrap();
    assert_eq!(
        (reply.status, reply.header("content-type")),
        (200, "image/png"),
        "{}",
        reply.text()
    );
    reply.body
}

/// Crops a PNG to the central 75 % of its width and height.
pub fn crop(png: &[u8]) -> Vec<u8> {
    let mut reader = png::Decoder::new(Cursor::new(png)).read_info().unwrap();
    let mut samples = vec![0; reader.output_buffer_size().unwrap()];
    let frame = reader.next_frame(&mut samples).unwrap();
    let (width, height) = (frame.width as usize, frame.height as usize);
    let pixel_bytes = frame.line_size / width;
    let rows = samples.chunks_exact(frame.line_size).skip(height / 8).take(height * 3 / 4);
    let columns = width / 8 * pixel_bytes..(width / 8 + width * 3 / 4) * pixel_bytes;
    let cropped: Vec<u8> = rows.flat_map(|row| row[columns.clone()].to_vec()).collect();
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, frame.width * 3 / 4, frame.height * 3 / 4);
    encoder.set_color(frame.color_type);
    let mut writer = encoder.write_header().unwrap();
    writer.write_image_data(&cropped).unwrap();
    writer.finish().unwrap();
    file
}

pub fn trace(client: &Client, image: &[u8], query: &str) -> TraceResponse {
    let client = client.with_timeout(SEARCH_TIMEOUT);
    client.post(&format!("/api/v1/trace{query}"), &[], image).unwrap().ok()
}

/// Returns the value of a node's metric `stegcluster_NAME`.
pub fn metric(cluster: &Cluster, index: usize, name: &str) -> Option<f64> {
    let text = String::from_utf8(cluster.nodes[index].client.get("/metrics").ok()?.body).ok()?;
    text.split_once(&format!("\nstegcluster_{name} "))?.1.lines().next()?.parse().ok()
}
