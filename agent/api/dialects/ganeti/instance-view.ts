import { Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  Flag,
  Integer,
  object,
  orNull,
  Text,
  Texts,
  type Documented,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { resolveNic } from "#shared/instances/nics.ts";
import { problemOf } from "#shared/instances/failover.ts";
import {
  instanceView,
  isRunning,
  visibleHvparamsOf,
  visibleParamsOf,
  type InstanceView,
} from "#shared/instances/status-views.ts";
import { typedParameters } from "#shared/model/hypervisor-parameters.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { Instance, InstanceNic } from "#shared/registry/records/instance.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { hvparamsOf, HYPERVISORS } from "./hypervisors.ts";
import { toSeconds } from "./python-json.ts";
import { RECORD_FIELDS } from "./operation-docs.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";

type ClusterQueries = Pick<Queries, "registry" | "membership" | "logins">;

export const InstanceResponse = object(
  {
    ...RECORD_FIELDS,
    status: described(
      Text,
      "`running`, `ADMIN_down`, `ADMIN_offline`, `USER_down`, or an error status that begins with `ERROR_`.",
    ),
    admin_state: Type.Enum(["up", "down", "offline"]),
    oper_state: described(
      orNull(Flag),
      "Whether the instance is running; null while its node is unreachable.",
    ),
    ...each("oper_ram oper_vcpus network_port", orNull(Integer)),
    ...each("os disk_template", Text),
    pnode: orNull(Text),
    snodes: Texts,
    ...each(
      "nic.ips nic.macs nic.modes nic.uuids nic.names nic.links nic.networks nic.networks.names nic.bridges disk.uuids disk.names",
      Type.Array(orNull(Text)),
    ),
    "disk.sizes": Type.Array(Integer),
    disk_usage: Integer,
    beparams: object({ ...each("memory minmem maxmem vcpus spindle_use", Integer), auto_balance: Flag }),
    ...each("hvparams custom_hvparams custom_beparams custom_osparams", AnyObject),
    custom_nicparams: Type.Array(AnyObject),
  },
  {
    last_end: described(
      object({ reason: Text, exit_code: orNull(Integer), time: Type.Number(), output: Texts }),
      "The instance's last unexpected exit. Instance lists omit `last_end`, `trouble`, `replica` and `port`.",
    ),
    trouble: described(Text, "The instance's current problem."),
    replica: described(Text, "State of the disk replica, if any: `up to date` or `behind`."),
    port: described(Integer, "The port on the node where the instance accepts connections."),
  },
);

/** Formats an instance with fields that Ganeti lacks: last unexpected exit, problem, port and replica state. */
export function toInstanceDetail(queries: ClusterQueries, instance: Instance, showsSecrets: boolean) {
  const view = instanceView(queries, instance);
  const problem = problemOf(queries.registry, view);
  const { end, port } = view.report ?? {};
  const lastExit = end && {
    reason: end.why,
    exit_code: end.code ?? null,
    time: toSeconds(end.at),
    output: end.said === "" ? [] : end.said.split("\n"),
  };
  return {
    ...toInstance(queries, view, showsSecrets),
    ...(lastExit && { last_end: lastExit }),
    ...(problem !== null && { trouble: problem }),
    ...(port !== undefined && { port }),
    ...(instance.replica && { replica: instance.replica.state === "behind" ? "behind" : "up to date" }),
  };
}

/** Formats an instance for bulk lists. Sizes are in MiB. */
export function toInstance(queries: ClusterQueries, view: InstanceView, showsSecrets: boolean) {
  const { instance, host, status, report } = view;
  const { name, uuid, disks, nics, system: image, diskTemplate, tags } = instance;
  const hvparams = visibleHvparamsOf(instance, showsSecrets);
  const isNodeUp = !status.startsWith("ERROR_node");
  const running = isNodeUp ? isRunning(view) === true : null;
  const resolvedNics = nics.map((nic) => resolveNic(queries.registry, host, nic));
  return {
    name,
    admin_state: instance.wanted,
    os: image,
    pnode: host?.name ?? null,
    snodes: secondariesOf(queries, instance).map((one) => one.name),
    disk_template: diskTemplate,
    "nic.ips": resolvedNics.map(({ ip }) => ip),
    "nic.macs": resolvedNics.map(({ mac }) => mac),
    "nic.modes": resolvedNics.map(({ mode }) => mode),
    "nic.uuids": resolvedNics.map((resolved) => resolved.uuid),
    "nic.names": resolvedNics.map((resolved) => resolved.name),
    "nic.links": resolvedNics.map(({ link }) => link),
    "nic.networks": resolvedNics.map(({ network }) => network?.uuid ?? null),
    "nic.networks.names": resolvedNics.map(({ network }) => network?.name ?? null),
    "nic.bridges": resolvedNics.map(({ mode, link }) => (mode === "bridged" ? link : null)),
    network_port: null,
    "disk.sizes": disks.map(({ size }) => size),
    "disk.spindles": disks.map(() => null),
    disk_usage: disks.reduce((sum, { size }) => sum + size, 0),
    "disk.uuids": disks.map((disk) => disk.uuid),
    "disk.names": disks.map((disk) => disk.name),
    beparams: toBeparams(instance),
    hvparams: hvparamsOf({ ...instance, hvparams }),
    oper_state: running,
    oper_ram: running === true ? (report?.memory ?? null) : null,
    oper_vcpus: running === true && report !== null ? wholeVcpusOf(report) : null,
    status,
    custom_hvparams: typedParameters(hvparams),
    custom_beparams: {
      minmem: instance.memory.min,
      maxmem: instance.memory.max,
      vcpus: wholeVcpusOf(instance),
    },
    custom_nicparams: nics.map(customNicParams),
    custom_osparams: visibleParamsOf(instance, showsSecrets ? queries.logins.cipher : null),
    ctime: toSeconds(instance.createdAt),
    mtime: toSeconds(instance.changedAt),
    uuid,
    serial_no: versionOf(queries.registry, "instances", uuid) ?? 1,
    tags,
  } satisfies Documented<typeof InstanceResponse>;
}

export function toInstanceInfo(queries: ClusterQueries, instance: Instance, isStatic: boolean) {
  const view = instanceView(queries, instance);
  // Hide secrets: the instance details become a job's result, which viewers can read.
  const full = toInstance(queries, view, false);
  const group = view.host === null ? undefined : groupOf(queries.registry, view.host);
  const { memory: _alias, ...beparams } = full.beparams;
  return {
    name: full.name,
    config_state: full.admin_state,
    run_state: isStatic ? null : full.oper_state === true ? "up" : "down",
    pnode: full.pnode,
    pnode_group_uuid: group?.uuid ?? null,
    pnode_group_name: group?.name ?? null,
    snodes: full.snodes,
    snodes_group_uuids: secondariesOf(queries, instance).map((one) => one.group?.uuid ?? null),
    snodes_group_names: secondariesOf(queries, instance).map((one) => one.group?.name ?? null),
    os: full.os,
    nics: instance.nics.map((nic) => {
      const { name, uuid, ip, mac, mode, link, vlan, network } = resolveNic(queries.registry, view.host, nic);
      return [name, uuid, ip, mac, mode, link, vlan, network?.uuid ?? null, null];
    }),
    disk_template: full.disk_template,
    disks: instance.disks.map(({ uuid, name, size }, index) => ({
      iv_name: `disk/${index}`,
      dev_type: full.disk_template,
      logical_id: null,
      ...(instance.diskFormat && { format: instance.diskFormat }),
      physical_id: null,
      pstatus: null,
      sstatus: null,
      children: [],
      mode: "rw",
      size,
      spindles: null,
      name,
      uuid,
    })),
    hypervisor: HYPERVISORS[instance.kind],
    network_port: null,
    hv_instance: full.custom_hvparams,
    hv_actual: full.hvparams,
    be_instance: full.custom_beparams,
    be_actual: beparams,
    os_instance: full.custom_osparams,
    os_actual: full.custom_osparams,
    serial_no: full.serial_no,
    mtime: full.mtime,
    ctime: full.ctime,
    uuid: full.uuid,
  };
}

export function secondariesOf({ registry }: ClusterQueries, { replica }: Instance) {
  const member = registry.members.get(replica?.host ?? "");
  return member === undefined ? [] : [{ name: member.name, group: groupOf(registry, member) }];
}

/** Returns the NIC settings that were set explicitly instead of inherited from the network. */
function customNicParams({ mode, link, vlan }: InstanceNic) {
  return Object.fromEntries(Object.entries({ mode, link, vlan }).filter(([, value]) => value !== null));
}

function toBeparams({ memory, vcpus, spindles, autoBalance }: Instance) {
  return {
    minmem: memory.min,
    maxmem: memory.max,
    vcpus: wholeVcpusOf({ vcpus }),
    auto_balance: autoBalance,
    always_failover: false,
    spindle_use: spindles,
    memory: memory.max,
  };
}
