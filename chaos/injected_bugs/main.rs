//! Argosy with the bug named in `ARGOSY_INJECTED_BUG` enabled, to prove that the harness detects it. This is a separate
//! binary so that building it never overwrites the product binary.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    let cluster_bugs = argosy_cluster::injected_bugs::Bug::ALL.map(|bug| bug.name());
    match argosy_model::injected_bugs::selected_name(&cluster_bugs) {
        Ok(_) => argosy_node_cli::run(std::env::args_os()),
        Err(reason) => {
            eprintln!("{reason}");
            std::process::ExitCode::from(2)
        }
    }
}
