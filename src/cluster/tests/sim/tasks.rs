//! The tasks of the harness.

/// Spawns a task of the harness. Faults do not affect it.
pub fn spawn<F>(future: F) -> tokio::task::JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    #[allow(clippy::disallowed_methods, reason = "a harness task")]
    tokio::spawn(future)
}
