import type { StoredBackup } from "#shared/model/stored-backups.ts";

/** The S3 storage classes whose objects must be restored before they can be read. */
const ARCHIVED = new Set(["GLACIER", "DEEP_ARCHIVE"]);
/** Only this many files of a backup are checked, which bounds the cost of a listing. */
const CHECKED_FILES_MAX = 100;

export const IS_ARCHIVED = "has an archived file";

type FoundFile = { readonly bytes: number; readonly storageClass?: string } | undefined;

/** Adds a `problem` to a listed backup if one of its files is missing, archived, or of another size. Reads no content. */
export async function withFileCheck<M extends StoredBackup>(
  manifest: M,
  find: (name: string) => FoundFile | Promise<FoundFile>,
): Promise<M> {
  for (const { name, bytes } of manifest.files.slice(0, CHECKED_FILES_MAX)) {
    const found = await find(name);
    if (found === undefined) return { ...manifest, problem: `lacks its file ${name}` };
    if (ARCHIVED.has(found.storageClass ?? "")) return { ...manifest, problem: `${IS_ARCHIVED}, ${name}` };
    if (found.bytes !== bytes)
      return { ...manifest, problem: `has ${found.bytes} bytes in ${name} instead of ${bytes}` };
  }
  return manifest;
}
