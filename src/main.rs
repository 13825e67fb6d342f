//! Entry point of the `argosy` binary. The commands are implemented in [`argosy_local`].

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    argosy_local::run(std::env::args_os())
}
