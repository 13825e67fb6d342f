//! Real servers for tests. `tests/run --part integration` installs them, so a unit test that starts one needs `#[ignore]`.

pub mod ftp;
pub mod http;
pub mod sftp;
pub mod smb;
