//! Fuzzes the server's reader of multipart forms.

use stegcluster_server::fuzzing::read_form;

/// Parses a form whose boundary is `B`.
#[inline]
pub fn form(input: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(read_form(input.to_vec()));
}
