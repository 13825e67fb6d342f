//! Runs fuzz targets as unit tests, or under libFuzzer. See `README.md`.

#![allow(clippy::unwrap_used, reason = "only tests use this crate")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Separates the packets or requests in one input.
const SEPARATOR: &[u8] = b"\n~\n";

/// Calls `target` with each file in `corpus/NAME`.
#[cfg(not(fuzzing))]
pub fn run(name: &str, mut target: impl FnMut(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
    let mut paths = Vec::from_iter(fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()));
    assert!(!paths.is_empty(), "the corpus of {name} is empty");
    paths.sort();
    for path in paths {
        println!("{}", path.display());
        target(&fs::read(path).unwrap());
    }
}

/// Calls `target` with inputs from libFuzzer, and exits the process.
#[cfg(fuzzing)]
pub fn run(_name: &str, target: impl FnMut(&[u8])) {
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    let mut target = std::panic::AssertUnwindSafe(target);
    let hook = std::sync::Once::new();
    // The timer of libFuzzer works only on the main thread, and tests run on another.
    static INPUTS: AtomicU64 = AtomicU64::new(0);
    std::thread::spawn(|| {
        loop {
            let before = INPUTS.load(Relaxed);
            std::thread::sleep(std::time::Duration::from_secs(30));
            assert_ne!(INPUTS.load(Relaxed), before, "an input has taken more than 30 seconds");
        }
    });
    bolero::check!().for_each(move |input: &[u8]| {
        // A panic in a task does not stop a server, but must fail the target. This replaces the hook of bolero.
        hook.call_once(|| {
            std::panic::set_hook(Box::new(|panic| {
                eprintln!("{panic}");
                std::process::abort()
            }));
        });
        INPUTS.fetch_add(1, Relaxed);
        (*target)(input);
    });
}

/// Returns a runtime with one thread, so that an input behaves nearly the same each time.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Splits an input at each line that consists of `~`. Returns at least one part.
pub fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) = input.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// Puts four big-endian bytes with its length before each of the [`parts`]. An input of one part stays as it is, so that
/// lengths can also be wrong.
pub fn frames(input: &[u8]) -> Vec<u8> {
    match &parts(input)[..] {
        [raw] => raw.to_vec(),
        parts => Vec::from_iter(
            parts
                .iter()
                .flat_map(|part| [&(part.len() as u32).to_be_bytes(), *part].concat()),
        ),
    }
}

/// Damages a valid message, for formats whose signatures or tags a fuzzer cannot forge.
///
/// Each four bytes of `edits` are an operation, a big-endian offset and a value. At most 16 edits apply.
pub fn edit(original: &[u8], edits: &[u8]) -> Vec<u8> {
    let mut edited = original.to_vec();
    for [operation, high, low, value] in edits.as_chunks().0.iter().take(16).copied() {
        let Some(offset) = usize::from(u16::from_be_bytes([high, low])).checked_rem(edited.len()) else {
            break;
        };
        // The aligned block of 1 byte to 16 KiB that contains the offset.
        let size = 1 << (value % 15);
        let block = offset / size * size..edited.len().min((offset / size + 1) * size);
        match operation % 7 {
            0 => edited[offset] = value,
            1 => edited[offset] ^= value,
            2 => edited.insert(offset, value),
            3 => edited.truncate(offset),
            4 => drop(edited.drain(block)),
            5 => drop(edited.splice(block.start..block.start, edited[block].to_vec())),
            _ => edited[block.start..].rotate_left(block.len()),
        }
    }
    edited
}

/// Removes the content of a folder, whatever permissions an input has left on it.
pub fn empty_folder(folder: &Path) {
    // An interrupted upload may still be removing its own files.
    let _ = fs::set_permissions(folder, PermissionsExt::from_mode(0o700));
    for path in fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
    {
        if fs::remove_file(&path).is_err() {
            empty_folder(&path);
            let _ = fs::remove_dir(path);
        }
    }
}
