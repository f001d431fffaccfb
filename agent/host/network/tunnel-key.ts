import { createPrivateKey, createPublicKey, hkdfSync } from "node:crypto";

/** What precedes an X25519 key in PKCS #8 (RFC 8410). */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b656e04220420", "hex");

export interface TunnelKeys {
  readonly privateKey: string;
  readonly publicKey: string;
}

/** Derives a host's WireGuard keys, in base64, from its identity. They need no file, and change with the identity. */
export function tunnelKeysOf(identity: Uint8Array): TunnelKeys {
  const secret = Buffer.from(hkdfSync("sha256", identity, "", "muster wireguard", 32));
  const key = createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, secret]), format: "der", type: "pkcs8" });
  const { x = "" } = createPublicKey(key).export({ format: "jwk" });
  return { privateKey: secret.toString("base64"), publicKey: Buffer.from(x, "base64url").toString("base64") };
}
