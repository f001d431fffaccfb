import { createHash } from "node:crypto";

import { errorCode } from "#shared/lib/system-error-code.ts";

/** Computes the backup checksum that `openBackup` expects. */
export function sha256(text: string, body: Uint8Array): string {
  return createHash("sha256").update(text).update(body).digest("hex");
}

export function codeOf(error: unknown): string {
  return errorCode(error) ?? String(error);
}
