//! QR codes, with which an authenticator app is enrolled.

use qrcode::QrCode;
use qrcode::render::unicode;

/// Renders a QR code for SVG. Returns the width, including the margin, and the path data of the dark squares. The
/// result is empty if `uri` is too long.
pub fn qr_path(uri: &str) -> (usize, String) {
    const MARGIN: usize = 4;
    let Ok(code) = QrCode::new(uri) else {
        return Default::default();
    };
    let width = code.width();
    let squares = code.to_colors().into_iter().enumerate();
    let dark = squares.filter(|(_, color)| *color == qrcode::Color::Dark);
    let path = dark.map(|(index, _)| format!("M{} {}h1v1h-1z", index % width + MARGIN, index / width + MARGIN));
    (width + 2 * MARGIN, path.collect())
}

/// Renders a QR code for a terminal with a dark background. The result is empty if `uri` is too long.
pub fn qr_text(uri: &str) -> String {
    let dark = unicode::Dense1x2::Light;
    let light = unicode::Dense1x2::Dark;
    let rendered = QrCode::new(uri).map(|code| {
        let mut renderer = code.render::<unicode::Dense1x2>();
        renderer.dark_color(dark).light_color(light).build()
    });
    rendered.unwrap_or_default()
}
