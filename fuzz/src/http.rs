//! The parts of the HTTP server that read forms.

#[path = "../../src/http/body.rs"]
pub mod body;
#[path = "../../src/http/multipart.rs"]
pub mod multipart;

pub mod error {
    use crate::service::ServiceError;

    /// The reasons to reject a form, as in the product's error type.
    #[derive(Debug)]
    pub enum HttpError {
        Service(ServiceError),
        BadRequest(String),
        BodyTooLarge,
        BodyTooSlow,
    }

    impl HttpError {
        pub fn invalid<E: std::fmt::Display>(part: &str) -> impl Fn(E) -> Self {
            move |error| Self::BadRequest(format!("{part}: {error}"))
        }
    }

    impl From<ServiceError> for HttpError {
        fn from(error: ServiceError) -> Self {
            Self::Service(error)
        }
    }
}
