// Recognizes the files of keys and certificates by their content, and converts them to the text that the API takes.

/** The type of a PEM section or an OpenPGP block, by its label. The first match counts. */
const LABELS = [
  [/^PGP PUBLIC KEY/, "pgp-public"], [/^PGP (PRIVATE|SECRET) KEY/, "pgp-private"], [/^PGP/, "pgp-message"],
  [/^ENCRYPTED PRIVATE KEY/, "locked-key"], [/PRIVATE KEY/, "private-key"], [/PUBLIC KEY/, "ssh-key"],
  [/REQUEST/, "request"], [/CRL/, "crl"], [/CERTIFICATE|PKCS ?#?7|CMS/, "certificate"],
];
const [INTEGER, BIT_STRING, OCTET_STRING, IDENTIFIER, SEQUENCE] = [2, 3, 4, 6, 0x30];
const TIMES = [0x17, 0x18];
/** The number of elements of a sequence that tell the formats apart. */
const MAX_ELEMENTS = 6;

const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

/** Returns the first elements of BER input (X.690, section 8.1). One of indefinite length takes the rest. */
function elements(bytes = []) {
  const found = [];
  while (bytes.length > 1 && found.length < MAX_ELEMENTS) {
    const start = 2 + Math.max(0, bytes[1] - 0x80);
    let length = bytes[1];
    if (length === 0x80) length = bytes.length - start;
    else if (length > 0x80) length = bytes.subarray(2, start).reduce((sum, digit) => sum * 256 + digit, 0);
    if (start + length > bytes.length) break;
    found.push({ tag: bytes[0], contents: bytes.subarray(start, start + length) });
    bytes = bytes.subarray(start + length);
  }
  return found;
}

function derLabel(bytes) {
  const [first, second, third] = elements(elements(bytes)[0]?.contents);
  if (!second) return null;
  if (first.tag === IDENTIFIER) return "PKCS7";
  if (first.tag === INTEGER) {
    if (second.tag === SEQUENCE) return first.contents[0] === 3 ? "PKCS12" : "PRIVATE KEY";
    if (second.tag === OCTET_STRING) return "EC PRIVATE KEY";
    return third ? "RSA PRIVATE KEY" : "RSA PUBLIC KEY";
  }
  if (second.tag === OCTET_STRING) return "ENCRYPTED PRIVATE KEY";
  if (second.tag === BIT_STRING) return "PUBLIC KEY";
  if (third?.tag !== BIT_STRING) return null;
  const signed = elements(first.contents);
  if (signed.some(({ tag }) => TIMES.includes(tag))) return "X509 CRL";
  return signed.length < MAX_ELEMENTS ? "CERTIFICATE REQUEST" : "CERTIFICATE";
}

/** Reads the type of the first packet (RFC 9580, section 4.2). */
function pgpLabel([header]) {
  if (header < 0x80) return null;
  const type = header & 0x40 ? header & 0x3f : (header >> 2) & 0x0f;
  return { 1: "PGP MESSAGE", 5: "PGP PRIVATE KEY BLOCK", 6: "PGP PUBLIC KEY BLOCK" }[type];
}

function fromBinary(bytes) {
  const label = bytes[0] === SEQUENCE ? derLabel(bytes) : pgpLabel(bytes);
  if (!label) return [];
  if (label === "PKCS12") return [{ type: "pkcs12", text: toBase64(bytes) }];
  const body = toBase64(bytes).replace(/.{1,64}/g, "$&\n");
  return fromText(`-----BEGIN ${label}-----\n${label.startsWith("PGP") ? "\n" : ""}${body}-----END ${label}-----`);
}

/** Returns the `type` and `text` of each key or certificate in `content`. */
export function fromText(content) {
  const whole = content.replace(/\r\n?/g, "\n").trim();
  if (/^\{[^]*"private_key"/.test(whole)) return [{ type: "json-key", text: whole }];
  if (whole.startsWith("PuTTY-User-Key-File")) return [{ type: /^Encryption: none/m.test(whole) ? "private-key" : "locked-key", text: whole }];
  const sections = [...whole.matchAll(/----[- ]BEGIN ([A-Z0-9 #]+?)[- ]----[^]*?----[- ]END \1[- ]----/g)].map(([text, label]) => ({
    type: text.includes("Proc-Type: 4,ENCRYPTED") ? "locked-key" : LABELS.find(([pattern]) => pattern.test(label))?.[1],
    text,
  }));
  if (sections.length) return sections.filter(({ type }) => type);
  const lines = whole.split("\n").filter((line) => !line.startsWith("#") && /(^|\s)(ssh|ecdsa|sk)-\S+\s+AAAA/.test(line));
  if (lines.length) return lines.map((text) => ({ type: "ssh-key", text }));
  try {
    return whole.startsWith("M") ? fromBinary(Uint8Array.from(atob(whole), (character) => character.charCodeAt(0))) : [];
  } catch {
    return [];
  }
}

/** Like `fromText`, for a file that is binary, or in UTF-8 or UTF-16. */
export function fromFile(bytes) {
  const parts = fromBinary(bytes);
  if (parts.length) return parts;
  let encoding = "utf-8";
  if (bytes[0] === 0xff || bytes[1] === 0) encoding = "utf-16le";
  if (bytes[0] === 0xfe || bytes[0] === 0) encoding = "utf-16be";
  return fromText(new TextDecoder(encoding).decode(bytes));
}
