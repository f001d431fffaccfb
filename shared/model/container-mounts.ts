import { Type, type Static, type TSchema } from "typebox";

import { isRecord } from "#shared/lib/json.ts";
import { FILES_CHARS_MAX } from "#shared/lib/limits.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";
import { SecretName, type Environment } from "./instance-environment.ts";
import { EncryptedText, withoutEncrypted } from "#shared/model/workload-values.ts";

// The volumes and files that are mounted into a container.

export const FILES_MAX = 32;

/** An absolute path in its shortest form, outside the file systems that the runtime provides. */
export const MountPath = Type.String({
  pattern: String.raw`^(?!/(?:proc|sys|dev|run/secrets)(?:/|$)|/run$)(?=.{2,255}$)(?:/(?!\.\.?(?:/|$))[^/\u0000-\u001f]+)+$`,
});

export const byMountPath = <T extends TSchema>(value: T, maxProperties: number, description: string) =>
  Type.Record(MountPath, value, {
    additionalProperties: false,
    maxProperties,
    description,
    propertyNames: {
      description: "an absolute path without a final slash, outside /dev, /proc, /sys and /run/secrets",
    },
  });

const closed = { additionalProperties: false };
export const FILE_CONTENTS = [
  Type.Object({ text: Type.String() }, closed),
  Type.Object({ base64: Type.String({ pattern: String.raw`^(?:[A-Za-z0-9+/]*={0,2}|\*{8})$` }) }, closed),
  Type.Object({ secret: SecretName }, closed),
] as const;

export const ContainerFiles = byMountPath(
  Type.Union([...FILE_CONTENTS, Type.Object({ base64: EncryptedText }, closed)]),
  FILES_MAX,
  "A container's read-only files, by path.",
);
export type ContainerFiles = Static<typeof ContainerFiles>;

/** Masks all contents, since a password can be anywhere in a file. References reveal nothing. */
export function maskedFiles(files: Readonly<Record<string, unknown>>): Record<string, unknown> {
  const masked = (file: unknown) =>
    isRecord(file) && "secret" in file
      ? file
      : { [isRecord(file) && "base64" in file ? "base64" : "text"]: MASK };
  return Object.fromEntries(Object.entries(files).map(([path, file]) => [path, masked(file)]));
}

/** Returns an instance's variables and, under their paths, the files that hold secrets. Both are resolved alike. */
export function withSecretFiles({
  env,
  files = {},
}: {
  readonly env?: Environment | undefined;
  readonly files?: ContainerFiles | undefined;
}): Environment {
  const references = Object.entries(files).flatMap(([path, file]) =>
    "secret" in file ? [[path, { secret_file: file.secret }] as const] : [],
  );
  return { ...env, ...Object.fromEntries(references) };
}

export const isWithin = (path: string, directory: string): boolean => `${path}/`.startsWith(`${directory}/`);

/** Returns why a container cannot have these files, or null if it can. */
export function whyInvalidFiles(
  files: Readonly<Record<string, unknown>>,
  volumes: readonly string[],
): string | null {
  const paths = Object.keys(files);
  const local = paths.find((path) => typeof files[path] === "string");
  if (local !== undefined)
    return `${local} names a local file, which only \`muster apply\` reads; send its text`;
  for (const path of paths) {
    const hidden = [...volumes, ...paths.filter((one) => one !== path)].find((one) => isWithin(one, path));
    if (hidden !== undefined) return `${path} is a file, so nothing can be mounted at ${hidden}`;
  }
  return JSON.stringify(withoutEncrypted({ files }).files).length > FILES_CHARS_MAX
    ? `must be at most ${FILES_CHARS_MAX / 1024} KiB together; put larger files into the image`
    : null;
}
