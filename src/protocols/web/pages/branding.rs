//! A service's own logo and accent color.

use argosy_model::catalog::HttpSettings;
use http::{StatusCode, header};

use crate::response::{self, Response};

type Rgb = [u8; 3];

const WHITE: Rgb = [0xff; 3];
/// `--surface` of the dark scheme in `style.css`.
const DARK_SURFACE: Rgb = [0x19, 0x21, 0x23];
/// The share of the accent color in `--accent-subtle`.
const SUBTLE_PERCENT: u8 = 9;
/// The contrast ratio that WCAG 2 requires for text at level AA.
const MIN_CONTRAST: f64 = 4.5;
/// Pages show the logo in `<img>`, where no script runs. This policy applies if its URL is opened directly.
const LOGO_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox";

/// Returns the URL of the logo, which changes with its content.
pub(super) fn logo_url(http: &HttpSettings) -> Option<String> {
    let logo = http.brand_logo.as_ref()?;
    Some(format!("/branding/logo-{:08x}", crc32fast::hash(logo.as_bytes())))
}

/// Returns the URL of the style sheet that applies the accent color.
pub(super) fn theme_url(http: &HttpSettings) -> Option<String> {
    Some(format!("/branding/{}.css", hex::encode(http.color()?)))
}

/// Serves the current logo or style sheet. Returns `None` for any other path.
pub(super) fn serve(http: &HttpSettings, path: &str) -> Option<Response> {
    let (media_type, content) = if theme_url(http).is_some_and(|url| url == path) {
        ("text/css", theme(http.color()?).into_bytes())
    } else {
        logo_url(http).filter(|url| url == path).and_then(|_| http.logo())?
    };
    let mut response = response::with_body(StatusCode::OK, response::full_body(content));
    response::set_static_header(&mut response, header::CONTENT_TYPE, media_type);
    response::set_static_header(&mut response, header::CONTENT_SECURITY_POLICY, LOGO_POLICY);
    response::set_static_header(&mut response, header::CACHE_CONTROL, "public, max-age=86400");
    Some(response)
}

fn theme(color: Rgb) -> String {
    let [light, dark] = [(WHITE, [0; 3]), (DARK_SURFACE, WHITE)].map(|(surface, towards)| {
        let accent = readable(color, surface, towards);
        let [accent, subtle] = [accent, mix(surface, accent, SUBTLE_PERCENT)].map(hex::encode);
        format!(":root {{ --accent: #{accent}; --accent-subtle: #{subtle}; }}")
    });
    format!("{light}\n@media (prefers-color-scheme: dark) {{ {dark} }}\n")
}

/// Moves `color` towards black or white until it is readable on its own tint of `surface`, the least favorable background.
fn readable(color: Rgb, surface: Rgb, towards: Rgb) -> Rgb {
    let mut candidates = (0..100).map(|percent| mix(color, towards, percent));
    let is_readable = |accent: &Rgb| contrast(*accent, mix(surface, *accent, SUBTLE_PERCENT)) >= MIN_CONTRAST;
    candidates.find(is_readable).unwrap_or(towards)
}

fn mix(from: Rgb, to: Rgb, percent: u8) -> Rgb {
    std::array::from_fn(|index| {
        let sum = u16::from(from[index]) * u16::from(100 - percent) + u16::from(to[index]) * u16::from(percent);
        u8::try_from(sum / 100).unwrap_or(u8::MAX)
    })
}

/// Returns the contrast ratio as WCAG 2 defines it, from 1 to 21.
fn contrast(first: Rgb, second: Rgb) -> f64 {
    let [first, second] = [first, second].map(|color| {
        let [red, green, blue] = color.map(|channel| match f64::from(channel) / 255.0 {
            value if value <= 0.04045 => value / 12.92,
            value => ((value + 0.055) / 1.055).powf(2.4),
        });
        0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05
    });
    first.max(second) / first.min(second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_color_becomes_readable_in_both_schemes() {
        assert_eq!(readable([0x0b, 0x6e, 0x4f], WHITE, [0; 3]), [0x0b, 0x6e, 0x4f]);
        assert!((contrast([0x76; 3], WHITE) - 4.54).abs() < 0.01);
        for index in 0..216_u8 {
            let color = [index / 36 * 51, index / 6 % 6 * 51, index % 6 * 51];
            let light = readable(color, WHITE, [0; 3]);
            let dark = readable(color, DARK_SURFACE, WHITE);
            // The page background and the text on buttons, from `style.css`.
            for (accent, other) in [
                (light, [0xf6, 0xf7, 0xf6]),
                (light, WHITE),
                (dark, DARK_SURFACE),
                (dark, [0x0c, 0x15, 0x17]),
            ] {
                assert!(contrast(accent, other) >= MIN_CONTRAST, "{color:?} on {other:?}");
            }
        }
    }
}
