//! Lets ureq send its requests through the Unix socket of the user's own node.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use stegcluster_platform::local_node::http_socket::{self, SocketKey};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, LazyBuffers, NextTimeout, ShutdownHandle, Transport,
};

/// One connection.
#[derive(Debug)]
pub(super) struct UnixTransport {
    socket: Arc<SharedSocket>,
    buffers: LazyBuffers,
}

/// A socket that another thread can shut down, to abort its request.
#[derive(Debug)]
struct SharedSocket(UnixStream);

impl ShutdownHandle for SharedSocket {
    fn shutdown(&self) {
        // After an error, the socket is closed already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl UnixTransport {
    /// Connects to the user's own node with this `key`.
    pub fn connect(key: SocketKey, details: &ConnectionDetails) -> Result<Self, ureq::Error> {
        let socket = Arc::new(SharedSocket(http_socket::connect(key)?));
        (details.register_shutdown)(Arc::<SharedSocket>::downgrade(&socket))?;
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Self { socket, buffers })
    }
}

impl Transport for UnixTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        let timeout = timeout.for_write();
        let mut stream = &self.socket.0;
        stream.set_write_timeout(time_left(timeout)?)?;
        let output = &self.buffers.output()[..bytes];
        stream.write_all(output).map_err(|error| with_timeout(error, timeout))
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        let timeout = timeout.for_read();
        let mut stream = &self.socket.0;
        stream.set_read_timeout(time_left(timeout)?)?;
        let bytes = loop {
            match stream.read(self.buffers.input_append_buf()) {
                // A signal interrupts a read that has a timeout, and so does `fg` (signal(7)).
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => break result.map_err(|error| with_timeout(error, timeout))?,
            }
        };
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    fn is_open(&mut self) -> bool {
        // An idle connection has nothing to read, unless the node has closed it.
        let mut sockets = [PollFd::new(&self.socket.0, PollFlags::IN)];
        poll(&mut sockets, Some(&Timespec::default())) == Ok(0)
    }
}

/// Returns `None` if there is no limit. Fails if the time is over.
fn time_left(timeout: NextTimeout) -> Result<Option<Duration>, ureq::Error> {
    if timeout.after.is_zero() {
        return Err(ureq::Error::Timeout(timeout.reason));
    }
    Ok(timeout.not_zero().map(|time| *time))
}

/// Converts the `error` of a read or write that had this `timeout`.
fn with_timeout(error: io::Error, timeout: NextTimeout) -> ureq::Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => ureq::Error::Timeout(timeout.reason),
        _ => error.into(),
    }
}
