import { createHmac, hkdfSync, timingSafeEqual } from "node:crypto";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";

// Anyone who can write to the store can change backup.json, and age does not authenticate a file's sender. So the manifest of an encrypted backup
// has a `mac`: HMAC-SHA256 of its other fields as canonical JSON, which include the files' checksums. Fields of later versions are covered too.

const PURPOSE = "muster backup.json";
const KEY_BYTES = 32;

/** Returns a manifest with its `mac` under a backup key. */
export function signManifest<M extends StoredBackup>(manifest: M, key: string): M {
  return { ...manifest, mac: macOf(signedText(manifest), deriveKey(key)) };
}

/** Returns a test of whether any of the backup keys has signed a manifest as it is. */
export function manifestVerifier(keys: readonly string[]): (manifest: StoredBackup) => boolean {
  const newestFirst = keys.map(deriveKey).toReversed();
  return (manifest) => {
    if (manifest.mac === undefined) return false;
    const [given, text] = [Buffer.from(manifest.mac), signedText(manifest)];
    return newestFirst.some((key) => {
      const expected = Buffer.from(macOf(text, key));
      return given.length === expected.length && timingSafeEqual(given, expected);
    });
  };
}

function signedText(manifest: StoredBackup): string {
  return canonicalJson({ ...manifest, mac: undefined, authenticated: undefined, problem: undefined });
}

function macOf(text: string, key: Buffer): string {
  return createHmac("sha256", key).update(text).digest("hex");
}

function deriveKey(key: string): Buffer {
  return Buffer.from(hkdfSync("sha256", key, "", PURPOSE, KEY_BYTES));
}
