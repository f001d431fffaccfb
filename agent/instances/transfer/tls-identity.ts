import { createPrivateKey, createPublicKey, hkdfSync, sign, type KeyObject } from "node:crypto";

// Each end of a transfer authenticates with its own certificate (RFC 5280, version 1; RFC 8410), derived from the
// clusters' shared secret and a name. Any host can derive it again, so no key is stored or sent.

const SEED_BYTES = 32;
/** The PKCS #8 prefix of an Ed25519 seed (RFC 8410, section 7). */
const PKCS8 = Buffer.from("302e020100300506032b657004220420", "hex");
const ED25519 = Buffer.from("300506032b6570", "hex");
const COMMON_NAME = Buffer.from("0603550403", "hex");
/** X.509 encodes this year and later ones with four digits. */
const LONG_YEARS_FROM = 2050;

const TAG = { integer: 0x02, bits: 0x03, text: 0x0c, shortTime: 0x17, longTime: 0x18, list: 0x30, set: 0x31 };

/** The PEM-encoded key and certificate of one end of an instance transfer between clusters. */
export interface TlsIdentity {
  readonly key: string;
  readonly cert: string;
}

/** Derives a key and certificate deterministically from the secret, name and validity period. */
export function deriveTlsIdentity(
  secret: string,
  name: string,
  { from, until }: { readonly from: Date; readonly until: Date },
): TlsIdentity {
  const seed = Buffer.from(hkdfSync("sha256", secret, "", `muster transfer ${name}`, SEED_BYTES));
  const key = createPrivateKey({ key: Buffer.concat([PKCS8, seed]), format: "der", type: "pkcs8" });
  return {
    key: key.export({ format: "pem", type: "pkcs8" }).toString(),
    cert: certificateOf(key, name, from, until),
  };
}

function certificateOf(key: KeyObject, name: string, from: Date, until: Date): string {
  const subject = der(TAG.list, der(TAG.set, der(TAG.list, COMMON_NAME, der(TAG.text, Buffer.from(name)))));
  const content = der(
    TAG.list,
    der(TAG.integer, Buffer.from([1])),
    ED25519,
    subject,
    der(TAG.list, derTime(from), derTime(until)),
    subject,
    createPublicKey(key).export({ format: "der", type: "spki" }),
  );
  const signature = der(TAG.bits, Buffer.from([0]), sign(null, content, key));
  const text = der(TAG.list, content, ED25519, signature).toString("base64");
  const lines = text.match(/.{1,64}/g) ?? [];
  return ["-----BEGIN CERTIFICATE-----", ...lines, "-----END CERTIFICATE-----", ""].join("\n");
}

function derTime(date: Date): Buffer {
  const digits = `${date.toISOString().slice(0, 19).replaceAll(/\D/g, "")}Z`;
  return date.getUTCFullYear() < LONG_YEARS_FROM
    ? der(TAG.shortTime, Buffer.from(digits.slice(2)))
    : der(TAG.longTime, Buffer.from(digits));
}

/** Encodes one DER value (ITU-T X.690, section 8.1) of up to 64 KiB. */
function der(tag: number, ...parts: readonly Buffer[]): Buffer {
  const body = Buffer.concat(parts);
  const { length } = body;
  const size =
    length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.from([tag, ...size]), body]);
}
