import { maskedArguments, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { isRecord } from "#shared/lib/json.ts";
import { maskedFiles, whyInvalidFiles } from "./container-mounts.ts";
import { whyNoBackups } from "./instance-backups.ts";
import { whyInvalidPublish, type Publish } from "./published-ports.ts";
import { maskedValues } from "./workload-values.ts";
import { INSTANCE_KINDS, type InstanceKind } from "./instance-reports.ts";
import { whyInvalidVcpus } from "./vcpus.ts";
import { argumentsOf, healthMapOf, maskedHealth, whyInvalidHealth, type Health } from "./health.ts";

// How manifests, scaling groups, exports and backups treat each field of an instance's spec. The fields' schemas are in
// shared/contract/manifest-fields.ts, which does not compile unless it has exactly these fields.

/** What decides whether an instance can have a field. */
interface Subject {
  readonly kind: InstanceKind;
  readonly disks: readonly unknown[];
  readonly hasRegistryImage: boolean;
}

/** The other fields of a spec that a field's rule depends on. */
interface Related {
  readonly volumes?: unknown;
  readonly nics?: unknown;
  readonly host_network?: unknown;
}

export interface FieldTraits {
  /**
   * What a change does to an existing instance. `restarts-vm` and `restarts-unless-vm` restart only those kinds; the
   * others see the change while they run. `ignored`: no instance keeps the field.
   */
  readonly change: "live" | "restarts" | "restarts-vm" | "restarts-unless-vm" | "immutable" | "ignored";
  /** Masks the field if it may hold secrets. A backup keeps such a field out of its unencrypted manifest. */
  readonly secret: ((value: never) => unknown) | false;
  /**
   * Where an export keeps the field. `report`: hosts gossip it, because it is needed to create the instance, so it must
   * be small and not secret. `files`: it arrives with the disks. A backup keeps the same fields.
   */
  readonly exported: "report" | "files" | false;
  /** True if a scaling group's instances may have the field, false if the group has it itself, or else why neither may. */
  readonly inGroup: boolean | string;
  /** Returns why an instance cannot have the value, or null if it can. */
  readonly rule?: (subject: Subject, value: never, spec: Related) => string | null;
}

export const ENV_FILE_IS_LOCAL = "names a local file, which only `muster apply` reads; use `env`";
const CHOOSES_HOSTS = "muster spreads a scaling group's instances over hosts; `group` limits them";

/** An image in a host's settings may run as a configured user, so only that host chooses its command. */
function whyNoCommand({ kind, hasRegistryImage }: Subject, [program]: readonly string[]): string | null {
  if (INSTANCE_KINDS[kind].isVm) return "a VM has no command";
  if (!hasRegistryImage)
    return "only an image in the registry takes another command, not one in a host's settings; see `muster images add`";
  return program === "" ? "must begin with a program" : null;
}

/** A file can make an image run other code, so it needs the same permission as a command. */
function whyNoFiles(
  { kind, hasRegistryImage }: Subject,
  files: Readonly<Record<string, unknown>>,
  { volumes }: Related,
): string | null {
  if (kind !== "container") return "only a container has files; a program takes `secret_file` variables";
  if (!hasRegistryImage)
    return "only an image in the registry takes files, not one in a host's settings; see `muster images add`";
  return whyInvalidFiles(files, Object.keys(volumes ?? {}));
}

function whyNoImageOverride({ kind, hasRegistryImage }: Subject): string | null {
  if (kind !== "container") return "is only for containers";
  return hasRegistryImage
    ? null
    : "is only for an image in the registry, not one in a host's settings; see `muster images add`";
}

function whyNoEntrypoint(subject: Subject, [program, ...others]: readonly string[]): string | null {
  return (
    whyNoImageOverride(subject) ?? (program === "" && others.length > 0 ? "must begin with a program" : null)
  );
}

function isBridged({ nics }: Related): boolean {
  const isLinked = (nic: unknown): boolean => isRecord(nic) && Boolean(nic["network"] ?? nic["link"]);
  return Array.isArray(nics) && nics.some(isLinked);
}

function whyNoContainerPort({ kind }: Subject, _port: unknown, spec: Related): string | null {
  if (kind !== "container") return "only a container has a port of its own";
  if (spec.host_network === true) return "a container on its host's network opens its ports there";
  return isBridged(spec)
    ? "a container in a network or on a bridge has its own address, where it listens on any port"
    : null;
}

function whyNoPublish(subject: Subject, publish: Publish, spec: Related): string | null {
  return whyNoContainerPort(subject, publish, spec) ?? whyInvalidPublish(publish);
}

function whyNoHostNetwork({ kind }: Subject, _value: unknown, spec: Related): string | null {
  return kind !== "container" || isBridged(spec) ? "is only for a container that is on no bridge" : null;
}

function whyNoNames({ kind }: Subject, _names: unknown, spec: Related): string | null {
  return kind !== "container" || isBridged(spec) || spec.host_network === true
    ? "only a container with its own network has names; use variables such as { database: NAME, field: host } or { address: NAME }"
    : null;
}

function whyNoHostPort({ kind }: Subject, _value: unknown, spec: Related): string | null {
  if (INSTANCE_KINDS[kind].isVm) return "is for programs and containers, since a VM has no port on its host";
  return kind === "container" && isBridged(spec)
    ? "needs a port on the host, which a container in a network or on a bridge does not have"
    : null;
}

function whyNoHealth(subject: Subject, health: Health, spec: Related): string | null {
  const { command, image } = healthMapOf(health);
  const rule = whyInvalidHealth(health);
  if (rule !== null) return rule;
  if (image) return subject.kind === "container" ? null : "only a container's image has a HEALTHCHECK";
  return command === undefined
    ? whyNoHostPort(subject, health, spec)
    : whyNoCommand(subject, argumentsOf(command));
}

const maskedEnvironment = <E extends object>(env: E): E => maskedValues({ env }).env;

/** Of the parameters that muster itself reads, only what looks like a secret is masked. */
export const maskedParams = <P extends Readonly<Record<string, unknown>>>(params: P): P =>
  withoutSecrets(maskedValues({ params }).params) as P;

const COMMAND = {
  secret: maskedArguments,
  exported: "files",
  inGroup: true,
  rule: whyNoCommand,
} as const;

export const FIELD_TRAITS = {
  image: { change: "restarts", secret: false, exported: "report", inGroup: true },
  command: { change: "restarts", ...COMMAND },
  entrypoint: { change: "restarts", ...COMMAND, rule: whyNoEntrypoint },
  user: { change: "restarts", secret: false, exported: "files", inGroup: true, rule: whyNoImageOverride },
  stop_timeout_s: { change: "live", secret: false, exported: "files", inGroup: true },
  before_release: { change: "live", ...COMMAND },
  memory: { change: "restarts-vm", secret: false, exported: "report", inGroup: true },
  min_memory: { change: "restarts-vm", secret: false, exported: "report", inGroup: true },
  vcpus: {
    change: "restarts-vm",
    secret: false,
    exported: "report",
    inGroup: true,
    rule: ({ kind }, vcpus: number) => whyInvalidVcpus(kind, vcpus),
  },
  spindles: { change: "live", secret: false, exported: "report", inGroup: true },
  disks: { change: "restarts-unless-vm", secret: false, exported: "report", inGroup: true },
  volumes: {
    change: "restarts",
    secret: false,
    exported: "report",
    inGroup: true,
    rule: ({ kind }) => (kind === "container" ? null : "only a container has volumes; use `disks`"),
  },
  disk_template: { change: "immutable", secret: false, exported: "report", inGroup: true },
  disk_format: { change: "immutable", secret: false, exported: "report", inGroup: true },
  nics: { change: "restarts-unless-vm", secret: false, exported: "report", inGroup: true },
  container_port: {
    change: "restarts",
    secret: false,
    exported: "report",
    inGroup: true,
    rule: whyNoContainerPort,
  },
  uses: { change: "restarts", secret: false, exported: "report", inGroup: true, rule: whyNoNames },
  aliases: { change: "live", secret: false, exported: "files", inGroup: true, rule: whyNoHostPort },
  // A copy of an instance must not take over its ports.
  publish: { change: "live", secret: false, exported: false, inGroup: true, rule: whyNoPublish },
  host_network: {
    change: "restarts",
    secret: false,
    exported: "report",
    inGroup: true,
    rule: whyNoHostNetwork,
  },
  files: { change: "restarts", secret: maskedFiles, exported: "files", inGroup: true, rule: whyNoFiles },
  env: { change: "restarts", secret: maskedEnvironment, exported: "files", inGroup: true },
  // The CLI merges the file into `env`, so no instance has this field.
  env_file: {
    change: "ignored",
    secret: false,
    exported: false,
    inGroup: true,
    rule: () => ENV_FILE_IS_LOCAL,
  },
  params: { change: "restarts", secret: maskedParams, exported: "files", inGroup: true },
  hvparams: {
    change: "restarts",
    secret: false,
    exported: "files",
    inGroup: true,
    rule: ({ kind }) => (INSTANCE_KINDS[kind].isVm ? null : "only a VM has hypervisor parameters"),
  },
  health: { change: "live", secret: maskedHealth, exported: "files", inGroup: false, rule: whyNoHealth },
  // A copy of an instance must not take over its site.
  https: { change: "live", secret: false, exported: false, inGroup: false, rule: whyNoHostPort },
  backup_interval_h: { change: "live", secret: false, exported: "files", inGroup: true, rule: whyNoBackups },
  tags: { change: "live", secret: false, exported: "files", inGroup: true },
  auto_balance: { change: "live", secret: false, exported: "report", inGroup: true },
  state: {
    change: "live",
    secret: false,
    exported: false,
    inGroup: "a scaling group keeps its instances running; `size: 0` removes them",
  },
  host: { change: "ignored", secret: false, exported: false, inGroup: CHOOSES_HOSTS },
  group: { change: "ignored", secret: false, exported: false, inGroup: true },
  replica_host: { change: "ignored", secret: false, exported: false, inGroup: CHOOSES_HOSTS },
} as const satisfies Readonly<Record<string, FieldTraits>>;

export type InstanceField = keyof typeof FIELD_TRAITS;

/** The fields whose trait `T` has one of the values `V`. */
export type FieldWith<T extends keyof FieldTraits, V> = {
  [F in InstanceField]: (typeof FIELD_TRAITS)[F] extends Readonly<Record<T, V>> ? F : never;
}[InstanceField];
export type SecretField = Exclude<InstanceField, FieldWith<"secret", false>>;

type Fields = Readonly<Partial<Record<InstanceField, unknown>>>;

const ROWS = Object.entries(FIELD_TRAITS) as readonly (readonly [InstanceField, FieldTraits])[];

export function fieldsWith<T extends keyof FieldTraits, const V extends FieldTraits[T]>(
  trait: T,
  ...values: readonly V[]
): readonly FieldWith<T, V>[] {
  const rows = ROWS.filter(([, traits]) => values.some((value) => value === traits[trait]));
  return rows.map(([field]) => field as FieldWith<T, V>);
}

export const SECRET_FIELDS = ROWS.flatMap(([field, { secret }]) => (secret ? [field as SecretField] : []));

/** The kernel's arguments among `hvparams` may hold a password too, but a backup's manifest needs that field. */
export const MASKED_FIELDS = [...SECRET_FIELDS, "hvparams"] as const;

/** Whether a value is other than absent, empty, zero or false. */
export function isSet(value: unknown): boolean {
  return typeof value === "object" && value !== null ? Object.keys(value).length > 0 : Boolean(value);
}

export function maskedSpec<T extends Fields>(spec: T): T {
  const masked = ROWS.flatMap(([field, { secret }]) =>
    secret && isSet(spec[field]) ? [[field, secret(spec[field] as never)] as const] : [],
  );
  const hvparams = isRecord(spec.hvparams) && { hvparams: withoutSecrets(spec.hvparams) };
  return { ...spec, ...Object.fromEntries(masked), ...hvparams };
}

/** Returns the fields of a spec that an instance cannot have, each with the reason. */
export function invalidFields(
  { images }: { readonly images: ReadonlyMap<string, unknown> },
  { kind, system: image, disks }: Pick<Subject, "kind" | "disks"> & { readonly system: string },
  spec: Fields,
): readonly { readonly field: InstanceField; readonly rule: string }[] {
  const subject = { kind, disks, hasRegistryImage: images.has(image) };
  return ROWS.flatMap(([field, traits]) => {
    const rule = isSet(spec[field]) ? (traits.rule?.(subject, spec[field] as never, spec) ?? null) : null;
    return rule === null ? [] : [{ field, rule }];
  });
}
