//! Writes indented JSON whose numbers have no more digits than a measurement deserves.

use std::io::{self, Write};

use serde_json::ser::{Formatter, PrettyFormatter};

/// Like [`PrettyFormatter`], with three decimals, or four significant digits for a number below 1.
#[derive(Default)]
pub struct Rounding(PrettyFormatter<'static>);

macro_rules! delegate {
    ($($method:ident($($first:ident)?)),*) => {$(
        fn $method<W: ?Sized + Write>(&mut self, writer: &mut W $(, $first: bool)?) -> io::Result<()> {
            self.0.$method(writer $(, $first)?)
        }
    )*};
}

impl Formatter for Rounding {
    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        let text = if value.abs() < 1.0 { format!("{value:.3e}") } else { format!("{value:.3}") };
        self.0.write_f64(writer, text.parse().unwrap_or(value))
    }

    delegate!(
        begin_array(),
        end_array(),
        begin_array_value(first),
        end_array_value(),
        begin_object(),
        end_object(),
        begin_object_key(first),
        begin_object_value(),
        end_object_value()
    );
}
