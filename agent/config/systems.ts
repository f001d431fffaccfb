import { Type } from "typebox";

import type { Boot, SystemSetting } from "#agent/ports/instances.ts";
import { brokenFields, meantFields, type Fields } from "#shared/model/fields.ts";
import { INSTANCE_KINDS, InstanceKind } from "#shared/model/instances.ts";

const FILE = { schema: Type.String({ pattern: "^/", maxLength: 4096 }), rule: "is no absolute path" };

/** Default timeout for the scripts of an OS definition. */
const DEFINITION_MS = 3_600_000;
const DEFINITION_MS_MAX = 6 * 3_600_000;

/** Validation rules for the fields that specify how a guest boots. */
const BOOT_FIELDS: Fields = {
  image: {
    schema: Type.String({ pattern: "^(?:/|[Hh][Tt][Tt][Pp][Ss]?://[^/@\\s]+/)", maxLength: 4096 }),
    rule: "is neither an absolute path nor a URL of http or https without a login",
  },
  checksum: {
    schema: Type.String({ pattern: "^(?:[Ss][Hh][Aa]-?(?:256|512)[:=])?(?:[0-9A-Fa-f]{64}){1,2}$" }),
    rule: "is not what sha256sum or sha512sum prints",
  },
  definition: {
    schema: Type.String({ pattern: "^(?:/(?!\\.\\.?(?:/|$))[\\w.+-]+)+/?$", maxLength: 4096 }),
    rule: "is not the absolute path of a folder, like /usr/share/ganeti/os/debootstrap",
  },
  timeout_ms: {
    schema: Type.Integer({ minimum: 1000, maximum: DEFINITION_MS_MAX }),
    rule: `is not a number from 1000 to ${DEFINITION_MS_MAX}`,
  },
  kernel: FILE,
  initrd: FILE,
  kernel_args: {
    schema: Type.String({ pattern: "^[ -~]*$", maxLength: 1024 }),
    rule: "is not one line of ASCII",
  },
};

/** Validation rules for the fields of a `systems` entry. */
const FIELDS: Fields = {
  name: {
    schema: Type.String({ pattern: "^[A-Za-z0-9]([A-Za-z0-9._+-]*[A-Za-z0-9])?$", maxLength: 64 }),
    rule: "is not a name of at most 64 letters, digits, dots, dashes, underscores and plus signs",
  },
  kind: { schema: InstanceKind, rule: `is none of ${InstanceKind.enum.join(", ")}` },
  command: {
    schema: Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { minItems: 1, maxItems: 64 }),
    rule: 'is not a list of a program and its arguments, like ["/usr/bin/python3", "-m", "http.server"]',
  },
  user: {
    schema: Type.String({ pattern: "^[A-Za-z_][A-Za-z0-9_.-]*$", maxLength: 32 }),
    rule: "is not the name of a user",
  },
  ...BOOT_FIELDS,
};

/** Required and forbidden fields per instance kind. */
const KINDS: Readonly<
  Record<
    InstanceKind,
    { readonly needs: readonly string[]; readonly lacks: readonly string[]; readonly called: string }
  >
> = {
  process: { needs: ["name", "command"], lacks: Object.keys(BOOT_FIELDS), called: "a program" },
  vm: { needs: ["name"], lacks: ["command"], called: "a virtual machine" },
  container: {
    needs: ["name", "image", "command"],
    lacks: ["user", "definition", "timeout_ms", "kernel", "initrd", "kernel_args"],
    called: "a container",
  },
  fake: {
    needs: ["name"],
    lacks: ["command", ...Object.keys(BOOT_FIELDS)],
    called: "a fake, which runs nothing",
  },
};

type Written = Partial<Pick<SystemSetting, "command" | "user">> &
  Pick<SystemSetting, "name"> & { readonly timeout_ms?: number } & Partial<
    Record<"definition" | "image" | "checksum" | "kernel" | "initrd" | "kernel_args", string>
  >;

/** Parses the `number`th entry of the `systems` setting, or returns its validation errors. */
export function parseSystem(item: unknown, number: number): SystemSetting | readonly string[] {
  if (typeof item !== "object" || item === null || Array.isArray(item))
    return [`entry ${number} is no object like {"name": "web", "command": ["/usr/bin/nginx"]}`];
  const given = meantFields(item as Readonly<Record<string, unknown>>, FIELDS);
  const name = typeof given["name"] === "string" ? ` (${given["name"]})` : "";
  const kind = InstanceKind.enum.find((one) => one === given["kind"]) ?? impliedKind(given);
  const broken = [...brokenFields(given, FIELDS, KINDS[kind].needs), ...misplacedIn(given, kind)];
  if (broken.length > 0) return broken.map((rule) => `entry ${number}${name}: ${rule}`);
  const { command = null, user = null, ...written } = given as unknown as Written;
  const { isGuest } = INSTANCE_KINDS[kind];
  const { definition: folder, timeout_ms: timeoutMs = DEFINITION_MS } = written;
  return {
    name: written.name,
    kind,
    command,
    user,
    ...(isGuest && { boot: bootOf(written) }),
    ...(folder !== undefined && { definition: { folder: folder.replace(/\/$/, ""), timeoutMs } }),
  };
}

function impliedKind(given: object): InstanceKind {
  const has = (key: string): boolean => Object.hasOwn(given, key);
  if (has("image") && has("command")) return "container";
  return has("image") || has("kernel") || has("definition") ? "vm" : "process";
}

function* misplacedIn(given: Readonly<Record<string, unknown>>, kind: InstanceKind): Generator<string> {
  const { lacks, called } = KINDS[kind];
  const has = (key: string): boolean => Object.hasOwn(given, key);
  for (const key of lacks.filter(has)) yield `\`${key}\` is not for ${called}`;
  if (lacks.includes("image")) return;
  if (/^http/i.test(String(given["image"])) && !has("checksum"))
    yield "`checksum` is missing: an image from a server needs one";
  if (has("checksum") && !has("image")) yield "`checksum` is of no `image`";
  if (has("definition") && has("image") && !lacks.includes("definition"))
    yield "`definition` and `image` both fill its disks: take one";
  if (has("timeout_ms") && !has("definition") && !lacks.includes("definition"))
    yield "`timeout_ms` is of no `definition`";
  for (const key of ["initrd", "kernel_args"].filter(has))
    if (!has("kernel") && !lacks.includes(key)) yield `\`${key}\` needs \`kernel\``;
}

function bootOf({ image, checksum, kernel, initrd, kernel_args: args = "" }: Written): Boot {
  const sum = checksum?.replace(/^.*[:=]/, "").toLowerCase() ?? null;
  return {
    image: image === undefined ? null : { source: image, checksum: sum },
    kernel: kernel === undefined ? null : { path: kernel, initrd: initrd ?? null, args },
  };
}

/** Yields an error for each duplicate name in the `systems` setting. */
export function* sharedBySystems(systems: readonly SystemSetting[]): Generator<string> {
  const seen = new Set<string>();
  for (const { name } of systems) {
    if (seen.has(name)) yield `two systems have the name ${name}`;
    seen.add(name);
  }
}
