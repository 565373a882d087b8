//! Decompresses LZMA from standard input to standard output. It unpacks the reader's program when
//! the page loads. Browsers only know gzip, with which the page would have 2.4 MB.

use std::io::{self, Read as _, Write as _};

fn main() -> Result<(), lzma_rs::error::Error> {
    let mut packed = Vec::new();
    io::stdin().read_to_end(&mut packed)?;
    let mut program = Vec::new();
    lzma_rs::lzma_decompress(&mut packed.as_slice(), &mut program)?;
    io::stdout().write_all(&program)?;
    Ok(io::stdout().flush()?)
}
