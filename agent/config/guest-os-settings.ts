import { Type } from "typebox";

import type { Boot, ImageSetting } from "#agent/ports/instances.ts";
import { fieldErrors, normalizeFields, type Fields } from "#shared/model/field-validation.ts";
import { INSTANCE_KINDS, InstanceKind } from "#shared/model/instance-reports.ts";
import { isRecord } from "#shared/lib/json.ts";

const FILE = { schema: Type.String({ pattern: "^/", maxLength: 4096 }), rule: "is not an absolute path" };

/** Default timeout for the scripts of an OS definition. */
const DEFINITION_TIMEOUT_MS = 3_600_000;
const DEFINITION_TIMEOUT_MS_MAX = 6 * 3_600_000;

const BOOT_FIELDS: Fields = {
  image: {
    schema: Type.String({ pattern: "^(?:/|[Hh][Tt][Tt][Pp][Ss]?://[^/@\\s]+/)", maxLength: 4096 }),
    rule: "is neither an absolute path nor an HTTP or HTTPS URL without credentials",
  },
  checksum: {
    schema: Type.String({ pattern: "^(?:[Ss][Hh][Aa]-?(?:256|512)[:=])?(?:[0-9A-Fa-f]{64}){1,2}$" }),
    rule: "is not a SHA-256 or SHA-512 checksum in hexadecimal",
  },
  definition: {
    schema: Type.String({ pattern: "^(?:/(?!\\.\\.?(?:/|$))[\\w.+-]+)+/?$", maxLength: 4096 }),
    rule: "is not the absolute path of a directory, like /usr/share/ganeti/os/debootstrap",
  },
  timeout_ms: {
    schema: Type.Integer({ minimum: 1000, maximum: DEFINITION_TIMEOUT_MS_MAX }),
    rule: `is not a number from 1000 to ${DEFINITION_TIMEOUT_MS_MAX}`,
  },
  kernel: FILE,
  initrd: FILE,
  kernel_args: {
    schema: Type.String({ pattern: "^[ -~]*$", maxLength: 1024 }),
    rule: "is not one line of ASCII",
  },
};

const FIELDS: Fields = {
  name: {
    schema: Type.String({ pattern: "^[A-Za-z0-9]([A-Za-z0-9._+-]*[A-Za-z0-9])?$", maxLength: 64 }),
    rule: "is not a valid name; use at most 64 letters, digits, dots, dashes, underscores and plus signs",
  },
  kind: { schema: InstanceKind, rule: `is not one of ${InstanceKind.enum.join(", ")}` },
  command: {
    schema: Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { minItems: 1, maxItems: 64 }),
    rule: 'is not a list of a program and its arguments, like ["/usr/bin/python3", "-m", "http.server"]',
  },
  user: {
    schema: Type.String({ pattern: "^[A-Za-z_][A-Za-z0-9_.-]*$", maxLength: 32 }),
    rule: "is not a valid user name",
  },
  ...BOOT_FIELDS,
};

const KINDS: Readonly<
  Record<
    InstanceKind,
    { readonly required: readonly string[]; readonly forbidden: readonly string[]; readonly label: string }
  >
> = {
  process: { required: ["name", "command"], forbidden: Object.keys(BOOT_FIELDS), label: "a program" },
  vm: { required: ["name"], forbidden: ["command"], label: "a virtual machine" },
  container: {
    required: ["name", "image"],
    forbidden: ["user", "definition", "timeout_ms", "kernel", "initrd", "kernel_args"],
    label: "a container",
  },
  fake: {
    required: ["name"],
    forbidden: ["command", ...Object.keys(BOOT_FIELDS)],
    label: "a fake image, which runs nothing",
  },
};

type ImageEntry = Partial<Pick<ImageSetting, "command" | "user">> &
  Pick<ImageSetting, "name"> & { readonly timeout_ms?: number } & Partial<
    Record<"definition" | "image" | "checksum" | "kernel" | "initrd" | "kernel_args", string>
  >;

/** Parses the `number`th entry of the `images` setting, or returns its validation errors. */
export function parseImageSetting(item: unknown, number: number): ImageSetting | readonly string[] {
  if (!isRecord(item))
    return [`entry ${number} is not an object like {"name": "web", "command": ["/usr/bin/nginx"]}`];
  const given = normalizeFields(item, FIELDS);
  const name = typeof given["name"] === "string" ? ` (${given["name"]})` : "";
  const kind = InstanceKind.enum.find((one) => one === given["kind"]) ?? impliedKind(given);
  const errors = [...fieldErrors(given, FIELDS, KINDS[kind].required), ...findFieldConflicts(given, kind)];
  if (errors.length > 0) return errors.map((rule) => `entry ${number}${name}: ${rule}`);
  const { command = null, user = null, ...entry } = given as unknown as ImageEntry;
  const { isGuest } = INSTANCE_KINDS[kind];
  const { definition: directory, timeout_ms: timeoutMs = DEFINITION_TIMEOUT_MS } = entry;
  return {
    name: entry.name,
    kind,
    command,
    user,
    ...(isGuest && { boot: bootOf(entry) }),
    ...(directory !== undefined && { definition: { directory: directory.replace(/\/$/, ""), timeoutMs } }),
  };
}

function impliedKind(given: object): InstanceKind {
  const has = (key: string): boolean => Object.hasOwn(given, key);
  if (has("image") && has("command")) return "container";
  return has("image") || has("kernel") || has("definition") ? "vm" : "process";
}

function* findFieldConflicts(
  given: Readonly<Record<string, unknown>>,
  kind: InstanceKind,
): Generator<string> {
  const { forbidden, label } = KINDS[kind];
  const has = (key: string): boolean => Object.hasOwn(given, key);
  for (const key of forbidden.filter(has)) yield `\`${key}\` does not apply to ${label}`;
  if (forbidden.includes("image")) return;
  if (/^http/i.test(String(given["image"])) && !has("checksum"))
    yield "`checksum` is missing; it is required when `image` is a URL";
  if (has("checksum") && !has("image")) yield "`checksum` needs `image`";
  if (has("definition") && has("image") && !forbidden.includes("definition"))
    yield "`definition` and `image` cannot be used together; remove one of them";
  if (has("timeout_ms") && !has("definition") && !forbidden.includes("definition"))
    yield "`timeout_ms` needs `definition`";
  for (const key of ["initrd", "kernel_args"].filter(has))
    if (!has("kernel") && !forbidden.includes(key)) yield `\`${key}\` needs \`kernel\``;
}

function bootOf({ image, checksum, kernel, initrd, kernel_args: args = "" }: ImageEntry): Boot {
  const digest = checksum?.replace(/^.*[:=]/, "").toLowerCase() ?? null;
  return {
    image: image === undefined ? null : { source: image, checksum: digest },
    kernel: kernel === undefined ? null : { path: kernel, initrd: initrd ?? null, args },
  };
}

export function* findImageConflicts(images: readonly ImageSetting[]): Generator<string> {
  const seen = new Set<string>();
  for (const { name } of images) {
    if (seen.has(name)) yield `two images have the name ${name}`;
    seen.add(name);
  }
}
