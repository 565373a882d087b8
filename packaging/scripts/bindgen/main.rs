//! Writes `bound.js` and `bound_bg.wasm` for a WebAssembly module. `packaging/scripts/reader.py` runs this.

use std::error::Error;

use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let [module, out_dir] = &args[..] else {
        return Err("usage: stegcluster-bindgen MODULE OUT_DIR".into());
    };
    let mut bindgen = Bindgen::new();
    bindgen.input_path(module).out_name("bound").no_modules(true)?.remove_name_section(true);
    Ok(bindgen.generate(out_dir)?)
}
