//! Builds the boot image of a virtual machine: a kernel from the host, and an initramfs with busybox, the binary under
//! test, its shared libraries and the kernel modules.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use crate::faults::net::run_command;

const SCRIPT: &str = include_str!("guest.sh");
const MODULES: [&str; 5] = ["virtio_pci", "virtio_blk", "virtio_net", "virtio-rng", "ext4"];
const DIRECTORIES: [&str; 10] = [
    "bin", "dev", "disk", "etc", "lib", "lib64", "modules", "proc", "sys", "tmp",
];

const DIRECTORY_MODE: u32 = 0o040_755;
const EXECUTABLE_MODE: u32 = 0o100_755;

/// A kernel and its initramfs.
#[derive(Debug, Clone)]
pub struct BootImage {
    /// Path of the kernel.
    pub kernel: PathBuf,
    /// Path of the initramfs.
    pub initramfs: PathBuf,
}

/// A cpio archive in the `newc` format, which the kernel unpacks at boot.
#[derive(Debug, Default)]
struct CpioArchive {
    bytes: Vec<u8>,
    entries: u32,
}

impl CpioArchive {
    fn add(&mut self, name: &str, mode: u32, content: &[u8]) {
        self.entries += 1;
        let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        let size = length(content.len());
        let name_size = length(name.len() + 1);
        let mut header = "070701".to_owned();
        for field in [self.entries, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, name_size, 0] {
            // Writing into a String cannot fail.
            let _ = write!(header, "{field:08x}");
        }
        self.bytes.extend_from_slice(header.as_bytes());
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.push(0);
        self.pad();
        self.bytes.extend_from_slice(content);
        self.pad();
    }

    fn pad(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    fn finish(mut self) -> Vec<u8> {
        self.add("TRAILER!!!", 0, &[]);
        self.bytes
    }
}

/// Parses the library paths from the output of `ldd`.
fn parse_libraries(output: &str) -> Vec<PathBuf> {
    let path = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let path = match fields.as_slice() {
            [_, "=>", path, ..] | [path, ..] => *path,
            [] => return None,
        };
        path.starts_with('/').then(|| PathBuf::from(path))
    };
    output.lines().filter_map(path).collect()
}

/// Parses the module paths from the output of `modprobe --show-depends`, in load order and without duplicates.
fn parse_modules(output: &str) -> Vec<PathBuf> {
    let mut modules: Vec<PathBuf> = Vec::new();
    for path in output.lines().filter_map(|line| line.strip_prefix("insmod ")) {
        let path = PathBuf::from(path.split_whitespace().next().unwrap_or_default());
        if !modules.contains(&path) {
            modules.push(path);
        }
    }
    modules
}

fn read(path: &Path) -> Result<Vec<u8>, HarnessError> {
    std::fs::read(path).map_err(|error| harness_error!("{}: {error}", path.display()))
}

fn path_str(path: &Path) -> Result<&str, HarnessError> {
    path.to_str()
        .ok_or_else(|| harness_error!("{}: path is not valid UTF-8", path.display()))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the kernel in `/boot` whose name sorts last.
///
/// # Errors
/// Fails if there is no kernel.
fn newest_kernel() -> Result<PathBuf, HarnessError> {
    let boot = std::fs::read_dir("/boot").map_err(|error| harness_error!("/boot: {error}"))?;
    let mut kernels: Vec<PathBuf> = boot
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| file_name(path).starts_with("vmlinuz-"))
        .collect();
    kernels.sort();
    kernels.pop().ok_or_else(|| {
        harness_error!("no kernel in /boot; run `apt-get install linux-image-cloud-amd64` or pass --kernel")
    })
}

/// Builds the boot image in `folder`.
///
/// # Errors
/// Fails if a required file or tool is missing.
pub fn build_image(program: &Path, kernel: Option<&Path>, folder: &Path) -> Result<BootImage, HarnessError> {
    let kernel = kernel.map_or_else(newest_kernel, |kernel| Ok(kernel.to_owned()))?;
    let kernel = std::fs::canonicalize(&kernel).map_err(|error| harness_error!("{}: {error}", kernel.display()))?;

    // The modules of `ROOT/boot/vmlinuz-VERSION` are in `ROOT/lib/modules/VERSION`.
    let root = path_str(kernel.ancestors().nth(2).unwrap_or(Path::new("/")))?;
    let version = file_name(&kernel);
    let version = version.strip_prefix("vmlinuz-").unwrap_or_default();

    let mut archive = CpioArchive::default();
    for name in DIRECTORIES {
        archive.add(name, DIRECTORY_MODE, &[]);
    }

    archive.add("init", EXECUTABLE_MODE, SCRIPT.as_bytes());
    let busybox = run_command(&["sh", "-c", "command -v busybox"])?;
    archive.add("bin/busybox", EXECUTABLE_MODE, &read(Path::new(busybox.trim()))?);
    archive.add("bin/argosy", EXECUTABLE_MODE, &read_stripped(program, folder)?);

    let mut created_dirs = Vec::new();
    let output = run_command(&["ldd", path_str(program)?])?;
    for library in parse_libraries(&output) {
        let ancestors: Vec<&Path> = library.ancestors().skip(1).collect();
        for ancestor in ancestors.into_iter().rev() {
            let ancestor = ancestor.to_string_lossy().trim_start_matches('/').to_owned();
            if !ancestor.is_empty() && !DIRECTORIES.contains(&ancestor.as_str()) && !created_dirs.contains(&ancestor) {
                archive.add(&ancestor, DIRECTORY_MODE, &[]);
                created_dirs.push(ancestor);
            }
        }
        let name = library.to_string_lossy();
        archive.add(name.trim_start_matches('/'), EXECUTABLE_MODE, &read(&library)?);
    }

    let mut output = String::new();
    for module in MODULES {
        output += &run_command(&["modprobe", "-d", root, "-S", version, "--show-depends", module])?;
    }

    let mut order = String::new();
    for module in parse_modules(&output) {
        let name = file_name(&module);
        archive.add(&format!("modules/{name}"), EXECUTABLE_MODE, &read(&module)?);
        order += &format!("{name}\n");
    }
    archive.add("modules/order", EXECUTABLE_MODE, order.as_bytes());

    let initramfs = folder.join("first.cpio");
    std::fs::write(&initramfs, archive.finish()).map_err(|error| harness_error!("{}: {error}", initramfs.display()))?;
    Ok(BootImage { kernel, initramfs })
}

/// Reads the binary, without symbols if `strip` is available, because the initramfs takes up guest memory.
fn read_stripped(program: &Path, folder: &Path) -> Result<Vec<u8>, HarnessError> {
    let stripped = folder.join("argosy-stripped");
    match run_command(&["strip", "--strip-all", "-o", path_str(&stripped)?, path_str(program)?]) {
        Ok(_) => read(&stripped),
        Err(_) => read(program),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_uses_newc_format() {
        let mut archive = CpioArchive::default();
        archive.add("bin", DIRECTORY_MODE, &[]);
        archive.add("init", EXECUTABLE_MODE, b"hello");
        let text = String::from_utf8(archive.finish()).unwrap();
        let expected = "07070100000001000041ed000000000000000000000001000000000000000000000000000000000000000000000000\
                        0000000400000000bin\0\0\0\
                        07070100000002000081ed000000000000000000000001000000000000000500000000000000000000000000000000\
                        0000000500000000init\0\0hello\0\0\0\
                        070701000000030000000000000000000000000000000100000000000000000000000000000000000000000000000000\
                        00000b00000000TRAILER!!!\0\0\0\0";
        assert_eq!(text, expected);
    }

    #[test]
    fn parses_ldd_output_and_skips_vdso() {
        let output = "\tlinux-vdso.so.1 (0x00007)\n\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007)\n\
                    \t/lib64/ld-linux-x86-64.so.2 (0x00007)\n\tlibgone.so => not found\n";
        let expected = ["/lib/x86_64-linux-gnu/libc.so.6", "/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(parse_libraries(output), expected.map(PathBuf::from));
    }

    #[test]
    fn modules_are_ordered_and_deduplicated() {
        let output = "insmod /m/virtio_ring.ko \ninsmod /m/virtio.ko \nbuiltin ext4\ninsmod /m/virtio_ring.ko \n\
                    insmod /m/net.ko some=option\n";
        let expected = ["/m/virtio_ring.ko", "/m/virtio.ko", "/m/net.ko"];
        assert_eq!(parse_modules(output), expected.map(PathBuf::from));
    }
}
