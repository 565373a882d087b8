//! Words each [`Remedy`] for the command line.

use stegcluster_types::{Remedy, Warning};

/// Returns what the user of a command must do.
pub fn describe(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::KeepLocation => "--metadata all keeps it",
        Remedy::RemoveLocation => {
            "--metadata no-location removes it, and also the camera data and the thumbnail"
        }
        Remedy::RemoveMetadata => "--metadata none removes all camera data and text",
        Remedy::FillWhite => "add --background white to fill it",
        Remedy::FillBlack => "add --background black to fill it",
        Remedy::Fill => "--background removes it",
        Remedy::FillOrUseWebp => "add --background white, or use --format webp",
        Remedy::UsePng => "use --format png",
        Remedy::UseLossyFormat => "--format webp or --format jpeg gives a smaller file",
        Remedy::AddOriginal => "to add an original, pass --original FILE",
    }
}

/// Returns `message`, followed by its remedy.
pub fn with_remedy(message: &str, remedy: Option<Remedy>) -> String {
    match remedy {
        Some(remedy) => format!("{message}; {}", describe(remedy)),
        None => message.to_owned(),
    }
}

/// Returns the text of a warning for the terminal.
pub fn warning_text(warning: &Warning) -> String {
    with_remedy(&warning.message, warning.remedy)
}
