//! Entry point of the `argosy` binary. The commands are implemented in [`argosy_node_cli`].

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    argosy_node_cli::run(std::env::args_os())
}
