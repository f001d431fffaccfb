import { X509Certificate } from "node:crypto";
import { readFile, stat } from "node:fs/promises";

import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

const FILE_BYTES_MAX = 1024 * 1024;
const CERTIFICATE = /-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----/g;

/** Returns the certificates of `acme.ca_file` in canonical PEM. OpenSSL itself would skip a damaged one silently. */
export async function readCaFile(path: string): Promise<string[]> {
  try {
    const found = await stat(path);
    if (!found.isFile() || found.size > FILE_BYTES_MAX) throw new Error("it is not a file of at most 1 MiB");
    const blocks = [...decodeTextFile(await readFile(path)).matchAll(CERTIFICATE)];
    if (blocks.length === 0) throw new Error("it has no certificate in PEM");
    return blocks.map(([, body = ""]) => new X509Certificate(Buffer.from(body, "base64")).toString());
  } catch (error) {
    throw new Error(`the leader cannot use acme.ca_file ${path}: ${errorMessage(error)}`, { cause: error });
  }
}
