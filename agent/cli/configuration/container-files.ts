import { isUtf8 } from "node:buffer";
import { resolve } from "node:path";

import { CliError } from "#agent/cli/client/api-client.ts";
import { readBytes } from "#agent/cli/command/read-text-file.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { FILES_CHARS_MAX } from "#shared/lib/limits.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";

import type { MergedManifest } from "./manifest-merge.ts";

/** Replaces the local paths in each `files` field with the files' contents. Rejects with `CliError`. */
export async function withFileContents({ manifest, locate, directoryOf }: MergedManifest): Promise<Manifest> {
  const copy = structuredClone(manifest);
  for (const section of ["instances", "scaling_groups"] as const)
    for (const [name, { files = {} }] of Object.entries<Pick<InstanceSpec, "files">>(copy[section] ?? {}))
      for (const [mount, source] of Object.entries(files)) {
        if (typeof source !== "string") continue;
        const path = [section, name, "files", mount];
        files[mount] = await contentOf(resolve(directoryOf(path), source)).catch((error: unknown) => {
          throw new CliError(locate({ path, rule: errorMessage(error) }));
        });
      }
  return copy;
}

/** Keeps a file's exact bytes. Text with the mask in it would be taken for a masked export. */
async function contentOf(path: string): Promise<{ text: string } | { base64: string }> {
  const bytes = await readBytes(path, FILES_CHARS_MAX);
  const isText = isUtf8(bytes) && !bytes.includes(0) && !bytes.includes(MASK);
  return isText ? { text: bytes.toString() } : { base64: bytes.toString("base64") };
}
