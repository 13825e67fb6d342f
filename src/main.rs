//! Entry point of the `argosy` binary. On Windows, it has only the commands that work over the admin API.

#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(unix))]
use argosy_cli::standalone::run;
#[cfg(unix)]
use argosy_node_cli::run;

fn main() -> std::process::ExitCode {
    run(std::env::args_os())
}
