//! Entry point of the `argosy` binary. On Linux it has all commands, and elsewhere those that work over the admin API.

#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(target_os = "linux"))]
use argosy_cli::standalone::run;
#[cfg(target_os = "linux")]
use argosy_node_cli::run;

fn main() -> std::process::ExitCode {
    run(std::env::args_os())
}
