//! Fuzzes the server's reader of multipart forms.

use stegcluster_server::fuzzing::read_form;

/// Parses a form. Byte 0 sets the chunk size, byte 1 selects the `Content-Type` variant, and the
/// rest is the body.
#[inline]
pub fn form(input: &[u8]) {
    let Some((&[size, variant], body)) = input.split_first_chunk() else { return };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(read_form(usize::from(size) + 1, variant, body.to_vec()));
}
