//! Argosy with one bug, named in `ARGOSY_INJECTED_BUG`: what the harness must find. A program of its own, so that no build
//! of it stands where the product's does.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    match argosy_model::injected_bugs::named() {
        Ok(_) => argosy::cli::run(std::env::args_os()),
        Err(reason) => {
            eprintln!("{reason}");
            std::process::ExitCode::from(2)
        }
    }
}
