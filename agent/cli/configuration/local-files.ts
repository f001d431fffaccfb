import { isUtf8 } from "node:buffer";
import { resolve } from "node:path";

import { CliError } from "#agent/cli/client/api-client.ts";
import { readBytes } from "#agent/cli/command/read-text-file.ts";
import { readApplication } from "#agent/cli/sharding/read-application.ts";
import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { FILES_CHARS_MAX } from "#shared/lib/limits.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";

import { readEnvFiles } from "./env-files.ts";
import type { MergedManifest } from "./manifest-merge.ts";

/**
 * Replaces the local paths of workloads' files and variables, and of the sharded application, with their contents.
 * Rejects with `CliError`.
 */
export async function withFileContents({ manifest, locate, directoryOf }: MergedManifest): Promise<Manifest> {
  const copy = structuredClone(manifest);
  const at = <T>(path: DocumentPath, reading: Promise<T>): Promise<T> =>
    reading.catch((error: unknown) => {
      throw new CliError(locate({ path, rule: errorMessage(error) }));
    });
  const load = <T>(path: DocumentPath, file: string, read: (file: string) => Promise<T>): Promise<T> =>
    at(path, read(resolve(directoryOf(path), file)));
  for (const section of ["instances", "scaling_groups", "tasks"] as const)
    for (const [name, spec] of Object.entries<Pick<InstanceSpec, "files" | "env" | "env_file">>(
      copy[section] ?? {},
    )) {
      const { files = {}, env_file: envFiles } = spec;
      for (const [mount, source] of Object.entries(files))
        if (typeof source === "string")
          files[mount] = await load([section, name, "files", mount], source, contentOf);
      if (envFiles === undefined) continue;
      const path = [section, name, "env_file"];
      spec.env = { ...(await at(path, readEnvFiles(envFiles, directoryOf(path)))), ...spec.env };
      delete spec.env_file;
    }
  const { sharding } = copy;
  if (typeof sharding?.application === "string")
    sharding.application = {
      text: await load(["sharding", "application"], sharding.application, readApplication),
    };
  return copy;
}

/** Keeps a file's exact bytes. Text with the mask in it would be taken for a masked export. */
async function contentOf(path: string): Promise<{ text: string } | { base64: string }> {
  const bytes = await readBytes(path, FILES_CHARS_MAX);
  const isText = isUtf8(bytes) && !bytes.includes(0) && !bytes.includes(MASK);
  return isText ? { text: bytes.toString() } : { base64: bytes.toString("base64") };
}
