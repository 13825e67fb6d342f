//! Decodes the names of entries.

use std::borrow::Cow;

use argosy_model::catalog::ZipNameEncoding;
use zip::System;
use zip::read::ZipFileEntry;

use crate::{Rejection, quote};

/// Marks a name as UTF-8. The library also sets it for a name that it took from a Unicode Path extra field.
const UTF8_FLAG: u16 = 1 << 11;

// The characters from 0x80 on in the code pages that `encoding_rs` lacks. U+FFFD stands for an unassigned byte.
const IBM437: &str = "\
    ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒ\
    áíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐\
    └┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀\
    αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}";
const IBM850: &str = "\
    ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒ\
    áíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
    └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀\
    ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}";
const IBM852: &str = "\
    ÇüéâäůćçłëŐőîŹÄĆÉĹĺôöĽľŚśÖÜŤťŁ×č\
    áíóúĄąŽžĘę¬źČş«»░▒▓│┤ÁÂĚŞ╣║╗╝Żż┐\
    └┴┬├─┼Ăă╚╔╩╦╠═╬¤đĐĎËďŇÍÎě┘┌█▄ŢŮ▀\
    ÓßÔŃńňŠšŔÚŕŰýÝţ´\u{ad}˝˛ˇ˘§÷¸°¨˙űŘř■\u{a0}";
const IBM857: &str = "\
    ÇüéâäàåçêëèïîıÄÅÉæÆôöòûùİÖÜø£ØŞş\
    áíóúñÑĞğ¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
    └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ºªÊËÈ\u{fffd}ÍÎÏ┘┌█▄¦Ì▀\
    ÓßÔÒõÕµ\u{fffd}×ÚÛÙìÿ¯´\u{ad}±\u{fffd}¾¶§÷¸°¨·¹³²■\u{a0}";

/// Returns the name of an entry. Separators can be found only afterwards: 0x5C is also a part of double-byte characters.
pub(super) fn entry_name(entry: &ZipFileEntry<'_>, encoding: Option<ZipNameEncoding>) -> Result<String, Rejection> {
    let bytes = entry.name_raw();
    // Programs on macOS and Linux write UTF-8 without marking it.
    let prefers_utf8 = entry.flags().as_u16() & UTF8_FLAG != 0 || entry.system() == System::Unix;
    let name = match str::from_utf8(bytes) {
        Ok(name) if prefers_utf8 || encoding.is_none() => Some(name.to_owned()),
        _ => encoding.and_then(|encoding| decode(bytes, encoding)),
    };
    name.ok_or_else(|| Rejection::NameEncoding {
        entry: quote(bytes.escape_ascii()),
    })
}

fn decode(bytes: &[u8], encoding: ZipNameEncoding) -> Option<String> {
    let encoding = match encoding {
        ZipNameEncoding::Ibm437 => return decode_code_page(bytes, IBM437),
        ZipNameEncoding::Ibm850 => return decode_code_page(bytes, IBM850),
        ZipNameEncoding::Ibm852 => return decode_code_page(bytes, IBM852),
        ZipNameEncoding::Ibm857 => return decode_code_page(bytes, IBM857),
        ZipNameEncoding::Ibm866 => encoding_rs::IBM866,
        ZipNameEncoding::ShiftJis => encoding_rs::SHIFT_JIS,
        ZipNameEncoding::Gbk => encoding_rs::GBK,
        ZipNameEncoding::EucKr => encoding_rs::EUC_KR,
        ZipNameEncoding::Big5 => encoding_rs::BIG5,
        ZipNameEncoding::Windows874 => encoding_rs::WINDOWS_874,
        ZipNameEncoding::Windows1250 => encoding_rs::WINDOWS_1250,
        ZipNameEncoding::Windows1251 => encoding_rs::WINDOWS_1251,
        ZipNameEncoding::Windows1252 => encoding_rs::WINDOWS_1252,
    };
    let name = encoding.decode_without_bom_handling_and_without_replacement(bytes);
    name.map(Cow::into_owned)
}

fn decode_code_page(bytes: &[u8], upper_half: &str) -> Option<String> {
    let character = |byte: &u8| match byte.checked_sub(0x80) {
        Some(index) => upper_half.chars().nth(index.into()),
        None => Some(char::from(*byte)),
    };
    let name: Option<String> = bytes.iter().map(character).collect();
    name.filter(|name| !name.contains(char::REPLACEMENT_CHARACTER))
}
