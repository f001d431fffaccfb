import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { withSecretFiles } from "#shared/model/container-mounts.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import { isSet, type InstanceField } from "#shared/model/instance-fields.ts";
import { SCRATCH } from "#shared/model/volume-mounts.ts";
import { isDatabaseName } from "#shared/registry/queries/databases.ts";
import { findImageVersion } from "#shared/registry/queries/images.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { WorkloadFields } from "./workload-fields.ts";

// What a deployer may do with each field of its workloads. Reducers use this table. ./size-limits.ts bounds the free
// fields that decide how large a workload is.

type State = Readonly<RegistryState>;

/** What a deployer's objects had before a change. */
export interface Holdings {
  /** See `accessOf`. */
  readonly access: ReadonlySet<string>;
  readonly mayRun: (image: ImageVersion) => boolean;
}

interface Change {
  readonly state: State;
  readonly holdings: Holdings;
  readonly before: WorkloadFields;
  readonly after: WorkloadFields;
}

/** A function returns what is refused, as a phrase with `%` for the workload, or null. It runs only if its field differs. */
type Limit = "free" | "fixed" | ((change: Change) => string | null);

/** Names the secrets, passwords and addresses that a workload gets. The key of its site goes only to load balancers. */
export function accessOf(state: State, fields: WorkloadFields): string[] {
  const reaching = (name: string, isDatabase: boolean) =>
    `the address of ${isDatabase ? "database " : ""}${name}`;
  const ofVariable = (value: Environment[string]): string[] => {
    if (typeof value === "string") return [];
    if ("address" in value) return [reaching(value.address, false)];
    if (!("database" in value)) return [`the secret ${"secret" in value ? value.secret : value.secret_file}`];
    const hasPassword = !("field" in value) || value.field === "password";
    const password = hasPassword ? [`the password of database ${value.database}`] : [];
    return [...password, reaching(value.database, true)];
  };
  return [
    ...Object.values(withSecretFiles(fields)).flatMap(ofVariable),
    ...(fields.uses ?? []).map((name) => reaching(name, isDatabaseName(state, name))),
  ];
}

function withoutNewAccess({ state, holdings, after }: Change): string | null {
  const added = accessOf(state, after).find((one) => !holdings.access.has(one));
  return added === undefined ? null : `give % ${added}`;
}

/** A host's image may run as a user of that host, and each kind has an isolation of its own. */
function withOwnImage({ state, holdings, before, after }: Change): string | null {
  const [from, to] = [findImageVersion(state, before.image ?? ""), state.images.get(after.image ?? "")];
  if (from === undefined || to === undefined) return "move % to or from an image in a host's settings";
  if (from.definition.kind !== to.definition.kind) return `give % an image of the kind ${to.definition.kind}`;
  return holdings.mayRun(to) ? null : `give % the image ${to.name}`;
}

function withoutNewPort({ before, after }: Change): string | null {
  const added = ["port", "guest_port"].find(
    (name) =>
      after.params?.[name] !== undefined && String(after.params[name]) !== String(before.params?.[name]),
  );
  return added === undefined ? null : `change the parameter ${added} of %`;
}

/** A scratch path is no volume, and takes nothing from anyone. */
function withSameVolumes({ before, after }: Change): string | null {
  const [from, to] = [before, after].map(({ volumes = {} }) =>
    canonicalJson(Object.fromEntries(Object.entries(volumes).filter(([, use]) => use !== SCRATCH))),
  );
  return from === to ? null : "change the volumes of %";
}

function staysInService({ before, after }: Change): string | null {
  return [before, after].some(({ state }) => state === "offline") ? "take % offline, or bring it back" : null;
}

const INSTANCE_LIMITS = {
  image: withOwnImage,
  command: "free",
  entrypoint: "free",
  // Root in a container is an ordinary user of its host, and an image chooses its user anyway.
  user: "free",
  stop_timeout_s: "free",
  before_release: "free",
  memory: "free",
  min_memory: "free",
  vcpus: "free",
  spindles: "free",
  disks: "fixed",
  volumes: withSameVolumes,
  disk_template: "fixed",
  disk_format: "fixed",
  nics: "fixed",
  container_port: "fixed",
  uses: withoutNewAccess,
  aliases: "fixed",
  publish: "fixed",
  host_network: "fixed",
  files: withoutNewAccess,
  env: withoutNewAccess,
  // The CLI merges this into `env`, so no record has it.
  env_file: "free",
  params: withoutNewPort,
  hvparams: "fixed",
  health: "free",
  https: "fixed",
  backup_interval_h: "fixed",
  tags: "fixed",
  auto_balance: "fixed",
  state: staysInService,
  // These two only place a new instance, so no record has them. See shared/manifest/deployer-manifest.ts.
  host: "fixed",
  replica_host: "fixed",
  group: "fixed",
} as const satisfies Record<InstanceField, Limit>;

/** shared/manifest/deployer-manifest.ts does not compile unless this has every field of every spec. */
export const FIELD_LIMITS = {
  ...INSTANCE_LIMITS,
  profile: "fixed",
  // A port is stored as a policy.
  port: "fixed",
  policies: "fixed",
  update: "free",
  exclusive: "free",
  restart: "free",
  auto_replace: "free",
  when_all_unhealthy: "free",
  size: "free",
  min: "free",
  max: "fixed",
  timeout_s: "free",
  metadata: "fixed",
  config: "fixed",
  schedule: "free",
  time_zone: "free",
} as const satisfies Record<string, Limit>;

const LIMITS: ReadonlyMap<string, Limit> = new Map(Object.entries(FIELD_LIMITS));

/** Zero and false are values, unlike an empty list or map. */
const textOf = (value: unknown): string =>
  canonicalJson(typeof value === "object" && !isSet(value) ? null : (value ?? null));

/** Returns the first part of a change that a deployer may not make, with `%` for the workload, or null. */
export function refusedPartOf(change: Change): string | null {
  const { before, after } = change;
  // The order of a record's keys differs after a snapshot.
  for (const field of Object.keys({ ...before, ...after }).toSorted()) {
    const limit = LIMITS.get(field) ?? "fixed";
    if (limit === "free" || textOf(before[field]) === textOf(after[field])) continue;
    if (limit === "fixed") return `change the ${field === "policies" ? "port or policies" : field} of %`;
    const refused = limit(change);
    if (refused !== null) return refused;
  }
  return null;
}
