//! Tells the user what a call is waiting for, once the call has taken a second. Otherwise a slow
//! command would look as if it hung.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::Stop;

/// Receives the sentence for the user.
pub(crate) type Notice = Arc<dyn Fn(&str) + Send + Sync>;

/// How long a call may take before the user is told.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A running call. After this is dropped, nothing more is reported.
pub(crate) struct Waiting {
    sentence: Arc<Mutex<String>>,
    done: Stop,
    teller: Option<JoinHandle<()>>,
}

impl Waiting {
    /// Starts a thread that calls `notice` if the call is slow. If the thread cannot be started,
    /// the user is not told.
    pub fn start(notice: Notice) -> Self {
        let (sentence, done) = (Arc::<Mutex<String>>::default(), Stop::new());
        let (told, until) = (Arc::clone(&sentence), done.clone());
        let teller = std::thread::Builder::new().name("notice".into()).spawn(move || {
            if !until.wait(SILENCE_MAX) {
                notice(&told.lock().unwrap_or_else(PoisonError::into_inner));
            }
        });
        Self { sentence, done, teller: teller.ok() }
    }

    /// Sets the sentence that the user gets if the call is slow.
    pub fn says(&self, sentence: String) {
        *self.sentence.lock().unwrap_or_else(PoisonError::into_inner) = sentence;
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.done.trip();
        if let Some(teller) = self.teller.take() {
            drop(teller.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_call_is_reported() {
        let said = Arc::new(Mutex::new(Vec::new()));
        let hears = Arc::clone(&said);
        let notice: Notice =
            Arc::new(move |text: &str| hears.lock().unwrap().push(text.to_owned()));
        drop(Waiting::start(Arc::clone(&notice)));
        assert!(said.lock().unwrap().is_empty());
        let waiting = Waiting::start(notice);
        waiting.says("waiting for http://a:1".into());
        let until = crate::clock::now() + Duration::from_secs(20);
        while said.lock().unwrap().is_empty() && crate::clock::now() < until {
            std::thread::yield_now();
        }
        drop(waiting);
        assert_eq!(*said.lock().unwrap(), ["waiting for http://a:1"]);
    }
}
