//! Tells the demo whether its build is optimized.

fn main() -> Result<(), std::env::VarError> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=ARGOSY_PROFILE={}", std::env::var("PROFILE")?);
    Ok(())
}
