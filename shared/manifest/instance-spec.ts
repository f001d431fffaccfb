import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec, NicSpec } from "#shared/contract/manifest-fields.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import type { InstanceOrder, PlacementRequest } from "#shared/instances/leader-placement-steps.ts";
import { POOL, type NicRequest } from "#shared/instances/nics.ts";
import type { NewInstance } from "#shared/instances/operation-plans.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { parseHvparams } from "#shared/model/hypervisor-parameters.ts";
import {
  invalidFields,
  isSet,
  maskedSpec,
  MASKED_FIELDS,
  type FieldWith,
  type InstanceField,
} from "#shared/model/instance-fields.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { validateDiskOptions, withRoundedDiskSizes } from "#shared/registry/queries/instance-disks.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import {
  EMPTY_OPTIONS,
  optionsOf,
  type Instance,
  type InstanceOptions,
} from "#shared/registry/records/instance.ts";
import { sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { matchDevices } from "./device-matching.ts";
import { invalid } from "./draft.ts";
import { storedEntrypoint } from "./entrypoint.ts";
import { compact, formatSize, isSame, mibOf, unmask } from "./section.ts";
import { findGroup, findHost } from "./sections/cluster-and-hosts.ts";
import { requireVariablesFit } from "./workload-sizes.ts";
import { findNetwork } from "./sections/networks.ts";
import { INSTANCE_DISKS_MAX } from "#shared/registry/limits.ts";
import {
  hasOnlyVolumes,
  volumeDisks,
  volumeUsesOf,
  whyNoNamedVolumes,
  withoutVolumes,
} from "#shared/registry/queries/instance-volumes.ts";
import { defaultVcpus, vcpusFor } from "#shared/model/vcpus.ts";
import { whyNoHttps } from "#shared/scaling-groups/balancer-backends.ts";
import { storedHealthOf } from "#shared/model/health.ts";
import { defineSite } from "./site-spec.ts";
import { storedBackupInterval } from "#shared/registry/queries/backup-intervals.ts";
import { decryptValues, encryptValues, type ValueCipher } from "#shared/model/workload-values.ts";
import { neededVolumesOf } from "./image-volumes.ts";
import { whyCannotPublish } from "./published-ports.ts";
import { mountsIn, ownVolumesIn } from "#shared/model/volume-mounts.ts";
import { defineVolumes, describeVolumes, parseVolumes, requireVolumesExist } from "./volume-spec.ts";

// Converts between an instance's record and its description, for manifests and for the native API.

/** An instance as a manifest defines it. A new NIC has no MAC address yet. */
export type DefinedInstance = Pick<
  Instance,
  | "uuid"
  | "name"
  | "kind"
  | "system"
  | "memory"
  | "vcpus"
  | "spindles"
  | "disks"
  | "diskTemplate"
  | "diskFormat"
  | "mounts"
  | "params"
  | "health"
  | "https"
  | "backupIntervalH"
  | "tags"
  | "autoBalance"
  | "wanted"
> &
  InstanceOptions & { readonly nics: readonly NicRequest[] };

type Disk = Instance["disks"][number];
type DiskSpec = NonNullable<InstanceSpec["disks"]>[number];

export const describeDisk = ({ name, size }: Omit<Disk, "uuid">): DiskSpec =>
  name === null ? formatSize(size) : { size: formatSize(size), name };
export const parseDisk = (disk: DiskSpec): Omit<Disk, "uuid"> =>
  typeof disk === "object" ? { name: disk.name, size: mibOf(disk.size) } : { name: null, size: mibOf(disk) };

export function describeInstance(
  { registry }: { readonly registry: Pick<RegistryState, "networks"> },
  instance: DefinedInstance,
) {
  const { system: image, memory, vcpus, spindles, disks, nics, params, tags } = instance;
  return {
    image,
    memory: formatSize(memory.max),
    min_memory: memory.min === memory.max ? null : formatSize(memory.min),
    vcpus,
    spindles,
    disks: withoutVolumes(disks).map(describeDisk),
    volumes: describeVolumes(volumeUsesOf(instance)),
    disk_template: instance.diskTemplate,
    disk_format: instance.diskFormat ?? null,
    nics: nics.map(({ uuid: _uuid, network, ...nic }) =>
      compact({ network: registry.networks.get(network ?? "")?.name ?? network, ...nic }),
    ),
    ...EMPTY_OPTIONS,
    ...optionsOf(instance),
    params,
    health: instance.health ?? null,
    https: instance.https ?? null,
    backup_interval_h: instance.backupIntervalH ?? null,
    tags,
    auto_balance: instance.autoBalance,
    state: instance.wanted,
  } satisfies Record<Exclude<InstanceField, FieldWith<"change", "ignored">>, unknown>;
}
export type InstanceDescription = ReturnType<typeof describeInstance>;

/** The values that a description may leave out. */
export function instanceDefaults(
  { registry }: ClusterView,
  { disks, volumes }: Pick<InstanceDescription, "disks" | "volumes">,
  kind: Instance["kind"],
) {
  const { std } = policyOf(registry);
  const disk_template = disks.length > 0 || isSet(ownVolumesIn(parseVolumes(volumes))) ? "file" : "diskless";
  return {
    vcpus: vcpusFor(kind, defaultVcpus({ standard: std["cpu-count"] })),
    spindles: std["spindle-use"],
    disk_template,
    nics: [{}],
    container_port: 0,
    host_network: false,
    auto_balance: true,
    state: "up",
  };
}

interface Context {
  readonly view: ClusterView;
  readonly path: DocumentPath;
  readonly newUuid: () => string;
  /** Whether the disks that a description omits are removed. */
  readonly prunes?: boolean;
}

/** Fills in a description's defaults, and encrypts its values. Disks and NICs keep the identity that they have in `existing`. */
export function defineInstance(
  context: Context & {
    readonly cipher: ValueCipher;
    /** The image's `VOLUME`s that get no volume unless the description lists one. */
    readonly unbacked?: readonly string[];
  },
  name: string,
  spec: InstanceSpec,
  existing?: Instance,
): DefinedInstance {
  const { view, path, newUuid, cipher } = context;
  if (spec.image === undefined) throw invalid(path, "needs an image");
  const isSameImage = spec.image === existing?.system;
  const { system: image, kind } = isSameImage ? existing : pinImage(view, spec.image);
  const { std } = policyOf(view.registry);
  const max = mibOf(spec.memory ?? std["memory-size"]);
  const plainDisks = defineDisks(context, spec.disks ?? [], existing);
  const needed = neededVolumesOf(view.registry, { ...spec, image, disks: plainDisks.map(describeDisk) });
  const volumes = defineVolumes(
    context,
    spec.volumes,
    existing === undefined ? {} : volumeUsesOf(existing),
    spec.disk_template === "diskless" ? [] : needed.filter((one) => !context.unbacked?.includes(one)),
  );
  requireVolumesExist(view.registry, path, volumes);
  const disks = [...plainDisks, ...volumeDisks(volumes, newUuid, existing?.disks)];
  if (disks.length > INSTANCE_DISKS_MAX)
    throw invalid([...path, "volumes"], `must be at most ${INSTANCE_DISKS_MAX} together with the disks`);
  const keptTemplate = existing && !changesTemplate(existing, disks) ? existing.diskTemplate : undefined;
  const diskTemplate = spec.disk_template ?? keptTemplate ?? (disks.length > 0 ? "file" : "diskless");
  const format = (spec.disk_format ?? existing?.diskFormat) === "qcow2" && ({ diskFormat: "qcow2" } as const);
  const diskRule =
    DISK_TEMPLATES[diskTemplate].isMirrored && !INSTANCE_KINDS[kind].isVm
      ? `${diskTemplate} is supported only for virtual machines`
      : validateDiskOptions({ kind, diskTemplate, ...format });
  if (diskRule !== null) throw invalid([...path, "disk_template"], diskRule);
  const mountRule = whyNoNamedVolumes({ disks, diskTemplate, ...mountsIn(volumes) });
  if (mountRule !== null) throw invalid([...path, "volumes"], mountRule);
  const stored = existing === undefined ? {} : pickFields(describeInstance(view, existing), MASKED_FIELDS);
  const clear = decryptValues(stored, cipher);
  const { params = {}, ...secrets } = unmask(
    path,
    { ...pickFields(spec, MASKED_FIELDS), ...storedEntrypoint(path, spec.entrypoint) },
    clear,
    maskedSpec(clear),
  );
  const hvparams = parseHvparams(kind, secrets.hvparams ?? {});
  if (typeof hvparams === "string") throw invalid([...path, "hvparams"], hvparams);
  const [problem] = invalidFields(
    view.registry,
    { kind, system: image, disks },
    { ...spec, ...secrets, volumes },
  );
  if (problem !== undefined) throw invalid([...path, problem.field], problem.rule);
  const taken = whyCannotPublish(view, spec.publish, existing ?? { name });
  if (taken !== null) throw invalid([...path, "publish"], taken);
  requireVariablesFit(view.registry, path, kind, secrets, existing ? clear : null);
  const serving = defineServing(context, { ...spec, ...secrets }, existing);
  const uuid = existing?.uuid ?? newUuid();
  // `invalidFields` has refused the paths of local files.
  const options = optionsOf({ ...spec, ...secrets, hvparams } as InstanceOptions);
  const unasked = defaultVcpus({ standard: std["cpu-count"], had: existing?.vcpus });
  const vcpus = vcpusFor(kind, spec.vcpus ?? unasked);
  return withRoundedDiskSizes({
    uuid,
    name,
    kind,
    system: image,
    memory: { min: mibOf(spec.min_memory ?? max), max },
    vcpus,
    spindles: spec.spindles ?? std["spindle-use"],
    disks,
    diskTemplate,
    ...format,
    ...mountsIn(volumes),
    nics: defineNics(context, spec.nics ?? [{}], existing?.nics ?? []),
    ...encryptValues({ params, ...options }, cipher, stored),
    ...serving,
    ...compact({
      backupIntervalH: storedBackupInterval(spec.backup_interval_h, disks.length > 0),
    }),
    tags: sortedTags(spec.tags ?? []),
    autoBalance: spec.auto_balance ?? true,
    wanted: spec.state ?? existing?.wanted ?? "up",
  });
}

function defineServing(
  { view, path }: Context,
  spec: InstanceSpec,
  existing: Instance | undefined,
): Pick<Instance, "health" | "https"> {
  const health = spec.health && isSet(spec.health) ? storedHealthOf(spec.health) : undefined;
  const https = spec.https && defineSite(path, spec.https, existing?.https);
  const rule =
    https && !isSame(https, existing?.https) ? whyNoHttps(view, { id: existing?.uuid ?? "" }) : null;
  if (rule !== null) throw invalid([...path, "https"], rule);
  return { ...(health && { health }), ...(https && { https }) };
}

/** Whether a container gets its first volume or loses its last, and with it the template `file`. */
export function changesTemplate(before: Instance, disks: Instance["disks"]): boolean {
  return before.diskTemplate === "diskless"
    ? hasOnlyVolumes({ disks })
    : before.diskTemplate === "file" && hasOnlyVolumes(before) && disks.length === 0;
}

function defineDisks(
  { path, newUuid, prunes = false }: Context,
  specs: NonNullable<InstanceSpec["disks"]>,
  instance?: Instance,
): Instance["disks"] {
  const existing = withoutVolumes(instance?.disks ?? []);
  const listed = specs.map(parseDisk);
  const matches = matchDevices<Omit<Disk, "uuid">, Disk>(listed, existing, {
    path: [...path, "disks"],
    noun: "disk",
    keys: ["name"],
    traits: ["size"],
    removes: prunes,
  });
  const disks: Disk[] = listed.map((disk, index) => ({ uuid: matches[index]?.uuid ?? newUuid(), ...disk }));
  // An omitted disk that is kept also keeps its index, by which the workload finds it.
  for (const [index, disk] of existing.entries())
    if (!prunes && !matches.includes(disk)) disks.splice(index, 0, disk);
  const [[first], [image]] = [disks, existing];
  if (instance && INSTANCE_KINDS[instance.kind].isGuest && first && image && first.uuid !== image.uuid)
    throw invalid(
      [...path, "disks"],
      `must begin with ${image.name ?? "the present first disk"}, which holds the system`,
    );
  return disks;
}

/** A NIC keeps its MAC address, and within its network its IP address. */
function defineNics(
  { view: { registry }, path, newUuid }: Context,
  specs: readonly NicSpec[],
  existing: readonly NicRequest[],
): readonly NicRequest[] {
  const listed = specs.map((spec, index): Omit<NicRequest, "uuid"> => {
    const { name = null, mac = null, ip = POOL, mode = null, link = null, vlan = null } = spec;
    const network =
      spec.network === undefined
        ? null
        : (findNetwork(registry, spec.network) ?? registry.networks.get(spec.network))?.uuid;
    if (network === undefined)
      throw invalid(
        [...path, "nics", String(index), "network"],
        `the network ${spec.network} does not exist`,
      );
    return { name, mac, ip: ip === POOL ? null : ip, mode, link, vlan, network };
  });
  const matches = matchDevices(listed, existing, {
    path: [...path, "nics"],
    noun: "NIC",
    keys: ["name", "mac", "ip", "network", "link"],
    traits: ["network", "link", "vlan"],
    removes: true,
  });
  return listed.map((nic, index) => {
    const before = matches[index];
    const pooled = before?.network === nic.network ? before.ip : POOL;
    const ip = nic.ip ?? (nic.network === null ? null : pooled);
    return { uuid: before?.uuid ?? newUuid(), ...nic, mac: nic.mac ?? before?.mac ?? null, ip };
  });
}

/** Returns the order with which the leader places and creates an instance. */
export function creationOrder(
  { view, path }: Context,
  instance: DefinedInstance,
  spec: InstanceSpec,
): Extract<InstanceOrder, { what: "create_instance" }> {
  const { diskTemplate, diskFormat, autoBalance, backupIntervalH, ...same } = instance;
  const created: NewInstance = {
    ...same,
    metadata: {},
    disk_template: diskTemplate,
    ...(diskFormat && { disk_format: diskFormat }),
    auto_balance: autoBalance,
    ...compact({ backup_interval_h: backupIntervalH }),
  };
  const idOf = (field: "host" | "replica_host" | "group"): string | undefined => {
    const name = spec[field];
    if (name === undefined) return undefined;
    const id = field === "group" ? findGroup(view.registry, name)?.uuid : findHost(view.registry, name)?.peer;
    if (id === undefined)
      throw invalid([...path, field], `the ${field === "group" ? field : "host"} ${name} does not exist`);
    return id;
  };
  const secondary = DISK_TEMPLATES[diskTemplate].isMirrored ? idOf("replica_host") : undefined;
  const where: PlacementRequest = compact({ host: idOf("host"), group: idOf("group"), secondary });
  return { what: "create_instance", wish: created, where, tells: "name" };
}
