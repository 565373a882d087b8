//! Tests what a node stores: faulty disks, backups, erasures, and the data of earlier releases.

mod backup;
#[cfg(target_os = "linux")]
pub mod bit_flips;
#[cfg(target_os = "linux")]
mod corrupt_data;
#[cfg(target_os = "linux")]
pub mod disks;
pub mod erasure;
mod full_disk;
mod life_cycle;
mod missing_files;
#[cfg(target_os = "linux")]
mod power_cut;
mod queries;
mod releases;
pub mod upgrade;
