// Generate and encode a CI credential in the browser, so that its private key never reaches a coordinator.
// cloudless/core/identity/ci_credential_format.py defines the format.

const [INTEGER, BIT_STRING, OBJECT_ID, SEQUENCE, ATTRIBUTES] = [0x02, 0x03, 0x06, 0x30, 0xa0];
const ECDSA_WITH_SHA256 = [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];
const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

// Return the hexadecimal private key and a certificate signing request (RFC 2986) with an empty subject.
export async function generateKey() {
  const { privateKey, publicKey } = await crypto.subtle.generateKey(ALGORITHM, true, ["sign"]);
  const keyInfo = new Uint8Array(await crypto.subtle.exportKey("spki", publicKey));
  const content = encode(SEQUENCE, encode(INTEGER, [0]), encode(SEQUENCE), [...keyInfo], encode(ATTRIBUTES));
  const signed = [...new Uint8Array(await crypto.subtle.sign(ALGORITHM, privateKey, new Uint8Array(content)))];
  const signature = encode(SEQUENCE, encodeInteger(signed.slice(0, 32)), encodeInteger(signed.slice(32)));
  const algorithm = encode(SEQUENCE, encode(OBJECT_ID, ECDSA_WITH_SHA256));
  const request = toBase64(encode(SEQUENCE, content, algorithm, encode(BIT_STRING, [0], signature)));
  const { d: scalar } = await crypto.subtle.exportKey("jwk", privateKey);
  const scalarBytes = atob(scalar.replaceAll("-", "+").replaceAll("_", "/"));
  const lines = request.match(/.{1,64}/g).join("\n");
  return {
    key: Array.from(scalarBytes, (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(""),
    csrPem: `-----BEGIN CERTIFICATE REQUEST-----\n${lines}\n-----END CERTIFICATE REQUEST-----\n`,
  };
}

export function formatCredential({ key, name, pins, api, join, namespace }) {
  const document = new TextEncoder().encode(JSON.stringify({ key, name, pins, api, join, namespace }));
  const payload = toBase64(document).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  return `clci1.${payload}.${crc32(payload).toString(16).padStart(8, "0")}`;
}

// Encode a DER value. Every value in the request is shorter than 256 bytes.
function encode(tag, ...parts) {
  const content = parts.flat();
  return [tag, ...(content.length < 0x80 ? [] : [0x81]), content.length, ...content];
}

// DER integers are signed, and must not have unnecessary leading zeros.
function encodeInteger(bytes) {
  const digits = bytes.slice(bytes.findIndex(Boolean));
  return encode(INTEGER, digits[0] < 0x80 ? [] : [0], digits);
}

const toBase64 = (bytes) => btoa(String.fromCharCode(...bytes));

function crc32(text) {
  let checksum = ~0;
  for (const character of text) {
    checksum ^= character.charCodeAt(0);
    for (let bit = 0; bit < 8; bit++) checksum = (checksum >>> 1) ^ (checksum & 1 ? 0xedb88320 : 0);
  }
  return ~checksum >>> 0;
}
