//! Decides which request gets memory and a codec thread next. A request passes [`admission`] before its
//! body is read, and its image work then waits in the [`pool`]. A listing of records needs neither, but
//! waits for one of the [`pages`].
//!
//! # Two budgets
//! A node divides the memory for its requests once, with [`admission::body_share`].
//!
//! | budget | holds | is counted | is held by |
//! |---|---|---|---|
//! | [`admission`] | the bodies of requests | as they are declared, and as they grow | a [`admission::Permit`] |
//! | [`pool`] | the buffers of jobs, and their responses | by the codec's estimate | a [`pool::Reservation`] |
//!
//! The budgets are separate because a request holds its body while it waits for the pool. With one
//! budget, the waiting bodies could take the memory that their own jobs need.
//!
//! # Two size classes
//! In both stages, small and large requests have their own queues, so a thumbnail never waits behind a
//! panorama. Admission knows only the size of the body. The pool knows the image's header, and goes by
//! the estimated work.
//!
//! # Two kinds of eviction
//! A client that is alone may use all of both budgets. Another client gets its share back in two ways.
//! Both fail one request of the first client, before that request has had any effect.
//!
//! - Admission *evicts* a request of the client that holds the most memory for bodies.
//! - The pool *preempts* a long job that holds the memory which another client's job needs.
//!   [`fair_share`] chooses that job, and also the order of the waiting jobs.

pub(crate) mod admission;
pub(crate) mod fair_share;
pub(crate) mod pages;
pub(crate) mod pool;
