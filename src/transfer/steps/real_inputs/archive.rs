//! ZIP archives from Info-ZIP, 7-Zip, libarchive and Python.

use std::fs::{self, File};
use std::path::Path;

use argosy_model::catalog::ZipNameEncoding::{self, Big5, EucKr, Gbk, Ibm850, Ibm852, Ibm866, ShiftJis};

use super::Expected::{Output, Reason, SameAs};
use super::{Case, Expected, shell};
use crate::TransformError;
use crate::archive::{self, ExtractLimits, ExtractOptions, NewEntry};

pub(super) const SETUP: &str = r#"
printf x > a
: > empty
# The repetition is too distant for Deflate, but not for Deflate64.
{ seq 9000; seq 9000; seq 20000; } > long
{ printf long=; cat long; echo; } > long.expected
zip -q plain.zip a
zip -q -0 -s 64k split.zip long
echo '7z a 7z.zip "$@" > /dev/null && mv 7z.zip input' > seven
# Writes a name in a code page, as Windows does. The arguments are the name, the encoding and an option.
cat > named.py <<'END'
import os, struct, sys, zipfile, zlib
name = os.fsencode(sys.argv[1])
encoded = name.decode().encode(sys.argv[2])
entry = zipfile.ZipInfo('@' * len(encoded))
entry.create_system = 3 if 'unix' in sys.argv else 0
if 'extra' in sys.argv:
    entry.extra = struct.pack('<HHBI', 0x7075, 5 + len(name), 1, zlib.crc32(encoded)) + name
with zipfile.ZipFile('input', 'w') as archive:
    archive.writestr(entry, 'x')
    entry.flag_bits |= 0x41 if 'strong' in sys.argv else 0
content = open('input', 'rb').read().replace(entry.filename.encode(), encoded)
open('input', 'wb').write(content)
END
"#;

type Outcome = Result<Vec<u8>, TransformError>;

fn extract(folder: &Path, password: Option<&[u8]>, name_encoding: Option<ZipNameEncoding>) -> Outcome {
    let limits = ExtractLimits {
        max_entries: 10,
        max_size: 1 << 20,
        max_ratio: 100,
    };
    let options = ExtractOptions {
        password,
        name_encoding,
    };
    let mut listing = Vec::new();
    let finish = |name: String, content: Vec<u8>| {
        listing.extend([name.as_bytes(), b"=", &content, b"\n"].concat());
        Ok(())
    };
    let input = File::open(folder.join("input"))?;
    archive::extract(input, limits, options, || Ok(Vec::new()), finish)?;
    Ok(listing)
}

fn unzip(folder: &Path) -> Outcome {
    extract(folder, None, None)
}

fn decrypt(folder: &Path) -> Outcome {
    extract(folder, Some(b"secret"), None)
}

fn decode(folder: &Path, encoding: ZipNameEncoding) -> Outcome {
    extract(folder, None, Some(encoding))
}

/// Encrypts the input, and returns what both 7-Zip and libarchive read back.
fn encrypt(folder: &Path) -> Outcome {
    let content = fs::read(folder.join("input"))?;
    let entry = NewEntry {
        name: b"a",
        size: content.len() as u64,
        modified: jiff::Timestamp::now(),
        level: 6,
    };
    let output = File::create(folder.join("ours.zip"))?;
    archive::write_archive([Ok((entry, &content[..]))], output, Some(b"secret"))?;
    shell(folder, "7z l -slt ours.zip | grep AES-256");
    shell(folder, "bsdtar -xOf ours.zip --passphrase secret | cmp - input");
    Ok(shell(folder, "7z x -so -psecret ours.zip"))
}

fn case(name: &'static str, command: &'static str, transform: fn(&Path) -> Outcome, expected: Expected) -> Case {
    Case {
        name,
        command,
        transform,
        expected,
    }
}

const SHORT: Expected = Output(b"a=x\n");
const LONG: Expected = SameAs("long.expected");
const WRONG_PASSWORD: Expected = Reason(
    "the step's `password` does not decrypt the archive; \
     if it is the sender's password and is ASCII, the archive is damaged",
);
const SPLIT: Expected =
    Reason("the file is a part of a split archive, which is not supported; ask the sender for an archive in one file");
const SEVERAL: Expected =
    Reason("the file is not a valid ZIP archive: it is incomplete, or consists of several archives");

#[rustfmt::skip]
pub(super) fn cases() -> Vec<Case> {
    let text = |text: &'static str| Output(text.as_bytes());
    vec![
        case("Deflate64", "sh seven -mm=Deflate64 long", unzip, LONG),
        case("BZip2", "sh seven -mm=BZip2 long", unzip, LONG),
        case("LZMA", "sh seven -mm=LZMA long", unzip,
            Reason("the archive's compression method 14 (LZMA) is not supported; ask the sender to use Deflate")),
        case("PPMd with AES", "sh seven -mm=PPMd -mem=AES256 -psecret long", decrypt,
            Reason("the archive's compression method 98 (PPMd) is not supported; ask the sender to use Deflate")),

        case("AES-128", "sh seven -mem=AES128 -psecret a empty", decrypt, text("a=x\nempty=\n")),
        case("AES-256 with Deflate64", "sh seven -mm=Deflate64 -mem=AES256 -psecret long", decrypt, LONG),
        case("streamed AES", "bsdtar --format zip --options encryption=aes256 --passphrase secret -cf - long > input",
            decrypt, LONG),
        case("ZipCrypto of 7-Zip", "sh seven -psecret long", decrypt, LONG),
        case("streamed ZipCrypto", "zip -q -P secret - long | cat > input", decrypt, LONG),
        case("unneeded password", "cp plain.zip input", decrypt, SHORT),
        case("wrong password for AES", "sh seven -mem=AES256 -pother long", decrypt, WRONG_PASSWORD),
        case("wrong password for ZipCrypto", "sh seven -pother long", decrypt, WRONG_PASSWORD),
        case("no password", "sh seven -mem=AES256 -psecret a", unzip,
            Reason("the archive is encrypted; set the step's `password`")),
        case("Strong Encryption", "python3 named.py a.csv ascii strong", decrypt,
            Reason("the archive has PKWARE's Strong Encryption, which is not supported; ask the sender for WinZip AES")),
        case("our AES", "cp long input", encrypt, SameAs("long")),
        case("our AES for an empty file", "cp empty input", encrypt, text("")),

        case("zip from a pipe", "printf x | zip -q > input", unzip, text("-=x\n")),
        case("zip between pipes", "printf x | zip -q | cat > input", unzip, text("-=x\n")),
        case("zip to a pipe", "zip -q - long | cat > input", unzip, LONG),
        case("zip with ZIP64", "zip -q -fz - long > input", unzip, LONG),
        case("7-Zip from a pipe", "printf x | sh seven -sia", unzip, SHORT),
        case("bsdtar to a pipe", "bsdtar --format zip -cf - long | cat > input", unzip, LONG),
        case("bsdtar with ZIP64", "bsdtar --format zip --options zip64 -cf - long | cat > input", unzip, LONG),
        case("Python to a pipe", "python3 -m zipfile -c /dev/stdout long | cat > input", unzip, LONG),

        case("no entries", "python3 -m zipfile -c input", unzip, text("")),
        case("no entries, with padding", "bsdtar --format zip -cf - -T empty | cat > input", unzip, text("")),
        case("no bytes", "cp empty input", unzip, Reason("the file is not a valid ZIP archive: it is empty")),
        case("self-extracting", "cat /bin/true plain.zip > input", unzip, SHORT),
        case("padded with blanks", "{ cat plain.zip; printf '%79s'; } > input", unzip, SHORT),
        case("split into one part", "zip -q -s 64k one.zip a; mv one.zip input", unzip, SHORT),
        case("first part", "cp split.z01 input", unzip, SPLIT),
        case("last part", "cp split.zip input", unzip, SPLIT),
        case("appended archive", "zip -q - long | cat - plain.zip > input", unzip, SEVERAL),
        case("appended archive of the same size", "cat plain.zip plain.zip > input", unzip, SEVERAL),
        case("appended part of an archive", "head -c 40 plain.zip | cat plain.zip - > input", unzip, SEVERAL),
        case("cut off after an inner archive", "zip -q -0 - plain.zip long > input; truncate -s 999 input",
            unzip, SEVERAL),
        case("7z", "sh seven -t7z a", unzip,
            Reason("the file has the format 7z, which is not supported by this step; ask the sender for a ZIP archive")),
        case("gzip", "gzip < a > input", unzip,
            Reason("the file has the format gzip, which is not supported by this step; ask the sender for a ZIP archive")),
        case("tar that contains a ZIP", "bsdtar -cf input a plain.zip", unzip,
            Reason("the file has the format tar, which is not supported by this step; ask the sender for a ZIP archive")),

        case("0x5C in a character", r"python3 named.py '能\表.csv' cp932", |at| decode(at, ShiftJis), text("能/表.csv=x\n")),
        case("0x5C at the end", "python3 named.py 成功 big5", |at| decode(at, Big5), text("成功=x\n")),
        case("GBK that is valid UTF-8", "python3 named.py 目录 gbk", |at| decode(at, Gbk), text("目录=x\n")),
        case("code page 949", "python3 named.py 주문 cp949", |at| decode(at, EucKr), text("주문=x\n")),
        case("code page 850", "python3 named.py Søknad cp850", |at| decode(at, Ibm850), text("Søknad=x\n")),
        case("code page 852", "python3 named.py Łódź cp852", |at| decode(at, Ibm852), text("Łódź=x\n")),
        case("code page 866", "python3 named.py Счёт cp866", |at| decode(at, Ibm866), text("Счёт=x\n")),
        case("no encoding", "python3 named.py 表.csv cp932", unzip,
            Reason("the name of the archive's entry \"\\x95\\\\.csv\" has an unknown encoding; \
                set the step's `name_encoding` to the sender's, such as `ibm850` or `shift-jis`")),
        case("Unicode Path field", "python3 named.py 表.csv cp932 extra", |at| decode(at, Ibm850), text("表.csv=x\n")),
        case("unmarked UTF-8", "python3 named.py März utf-8", unzip, text("März=x\n")),
        case("unmarked UTF-8 from Unix", "python3 named.py März utf-8 unix", |at| decode(at, Ibm850), text("März=x\n")),
    ]
}
