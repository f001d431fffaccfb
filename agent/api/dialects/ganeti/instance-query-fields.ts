import type { Queries } from "#agent/api/ports.ts";
import { instanceViews } from "#shared/instances/status-views.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { INSTANCE_DISKS_MAX } from "#shared/registry/limits.ts";

import { consoleOf } from "./ssh-console-info.ts";
import { HYPERVISORS } from "./hypervisors.ts";
import { secondariesOf, toInstance } from "./instance-view.ts";
import { fields, type Field, type Kind, type Row } from "./resource-query-types.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";

/** Number of NICs that have indexed query fields in Ganeti. */
const NIC_FIELDS_MAX = 8;

const BASE_FIELDS = fields(
  ["name", "Instance", "text", "Name of the instance"],
  ["admin_state", "InstanceState", "text", "Desired state: up, down or offline"],
  ["admin_state_source", "InstanceStateSource", "text", "Who set the desired state"],
  ["admin_up", "Autostart", "bool", "Whether the instance should be running"],
  ["be/always_failover", "be/always_failover", "bool", "Not used by muster"],
  [
    "be/auto_balance",
    "Auto_balance",
    "bool",
    "Whether the instance is restarted elsewhere when its node fails",
  ],
  ["be/maxmem", "ConfigMaxMem", "unit", "Maximum memory, in MiB"],
  ["be/memory", "ConfigMaxMem", "unit", "Maximum memory, in MiB"],
  ["be/minmem", "ConfigMinMem", "unit", "Minimum memory, in MiB"],
  ["be/spindle_use", "be/spindle_use", "number", "Number of the node's spindles that the instance uses"],
  ["be/vcpus", "ConfigVCPUs", "number", "Configured number of vCPUs"],
  ["beparams", "BackendParameters", "other", "All backend parameters (the be/* fields)"],
  ["bridge", "NicBridge/0", "text", "Bridge of the first NIC"],
  ["console", "Console", "other", "Console connection details"],
  ["custom_beparams", "CustomBackendParameters", "other", "Backend parameters set on the instance"],
  ["custom_hvparams", "CustomHypervisorParameters", "other", "Hypervisor parameters set on the instance"],
  ["custom_nicparams", "CustomNicParameters", "other", "Parameters set on each NIC"],
  ["custom_osparams", "CustomOpSysParameters", "other", "OS parameters passed to the instance"],
  ["disk.count", "Disks", "number", "Number of disks"],
  ["disk.names", "Disk_names", "other", "Disk names"],
  ["disk.sizes", "Disk_sizes", "other", "Disk sizes, in MiB"],
  ["disk.spindles", "Disk_spindles", "other", "Not used by muster"],
  ["disk.uuids", "Disk_UUIDs", "other", "Disk UUIDs"],
  ["disk_template", "Disk_template", "text", "Disk template (storage type)"],
  ["disk_usage", "DiskUsage", "unit", "Disk space used, in MiB"],
  ["disks_active", "DisksActive", "bool", "Whether the instance's disks are in use"],
  ["forthcoming", "Forthcoming", "bool", "Whether the instance is reserved but not yet created"],
  ["hvparams", "HypervisorParameters", "other", "Effective hypervisor parameters"],
  ["hypervisor", "Hypervisor", "text", "Hypervisor that runs the instance"],
  ["ip", "NicIP/0", "text", "IP address of the first NIC"],
  ["mac", "NicMAC/0", "text", "MAC address of the first NIC"],
  ["network_port", "Network_port", "other", "Not used by muster"],
  ["nic.bridges", "NIC_bridges", "other", "Bridge of each NIC"],
  ["nic.count", "NICs", "number", "Number of NICs"],
  ["nic.ips", "NIC_IPs", "other", "IP address of each NIC"],
  ["nic.links", "NIC_links", "other", "Link of each NIC"],
  ["nic.macs", "NIC_MACs", "other", "MAC address of each NIC"],
  ["nic.modes", "NIC_modes", "other", "Mode of each NIC"],
  ["nic.names", "NIC_Names", "other", "Name of each NIC"],
  ["nic.networks", "NIC_networks", "other", "Network UUID of each NIC"],
  ["nic.networks.names", "NIC_networks_names", "other", "Network name of each NIC"],
  ["nic.uuids", "NIC_UUIDs", "other", "UUID of each NIC"],
  ["nic.vlans", "NIC_VLANs", "other", "VLAN of each NIC"],
  ["nic_link", "NicLink/0", "text", "Link of the first NIC"],
  ["nic_mode", "NicMode/0", "text", "Mode of the first NIC"],
  ["nic_network", "NicNetwork/0", "text", "Network of the first NIC"],
  ["oper_ram", "Memory", "unit", "Current memory, in MiB"],
  ["oper_state", "Running", "bool", "Whether the instance is running"],
  ["oper_vcpus", "VCPUs", "number", "Current number of vCPUs"],
  ["os", "OS", "text", "Image that the instance runs"],
  ["osparams", "OpSysParameters", "other", "OS parameters passed to the instance"],
  ["pnode", "Primary_node", "text", "Primary node, where the instance runs"],
  ["pnode.group", "PrimaryNodeGroup", "text", "Group of the primary node"],
  ["pnode.group.uuid", "PrimaryNodeGroupUUID", "text", "Group UUID of the primary node"],
  ["sda_size", "Disk/0", "unit", "Size of the first disk, in MiB"],
  ["sdb_size", "Disk/1", "unit", "Size of the second disk, in MiB"],
  ["snodes", "Secondary_Nodes", "other", "Secondary node, which holds the disk replica"],
  ["snodes.group", "SecondaryNodesGroups", "other", "Group of each secondary node"],
  ["snodes.group.uuid", "SecondaryNodesGroupsUUID", "other", "Group UUID of each secondary node"],
  ["status", "Status", "text", "Instance status"],
  ["vcpus", "ConfigVCPUs", "number", "Configured number of vCPUs"],
);

/** List fields whose items can also be queried by index, as in `disk.size/0`. */
const ITEMS = {
  "disk.name": ["disk.names", "DiskName", "text", INSTANCE_DISKS_MAX],
  "disk.size": ["disk.sizes", "Disk", "unit", INSTANCE_DISKS_MAX],
  "disk.spindles": ["disk.spindles", "DiskSpindles", "number", INSTANCE_DISKS_MAX],
  "disk.uuid": ["disk.uuids", "DiskUUID", "text", INSTANCE_DISKS_MAX],
  "nic.bridge": ["nic.bridges", "NicBridge", "text", NIC_FIELDS_MAX],
  "nic.ip": ["nic.ips", "NicIP", "text", NIC_FIELDS_MAX],
  "nic.link": ["nic.links", "NicLink", "text", NIC_FIELDS_MAX],
  "nic.mac": ["nic.macs", "NicMAC", "text", NIC_FIELDS_MAX],
  "nic.mode": ["nic.modes", "NicMode", "text", NIC_FIELDS_MAX],
  "nic.name": ["nic.names", "NicName", "text", NIC_FIELDS_MAX],
  "nic.network": ["nic.networks", "NicNetwork", "text", NIC_FIELDS_MAX],
  "nic.network.name": ["nic.networks.names", "NicNetworkName", "text", NIC_FIELDS_MAX],
  "nic.uuid": ["nic.uuids", "NicUUID", "text", NIC_FIELDS_MAX],
  "nic.vlan": ["nic.vlans", "NicVLAN", "text", NIC_FIELDS_MAX],
} as const satisfies Record<string, readonly [list: string, title: string, kind: Kind, count: number]>;

const INDEXED_FIELDS = Object.entries(ITEMS).flatMap(([name, [list, title, kind, count]]) =>
  Array.from({ length: count }, (_, place) => ({
    name: `${name}/${place}`,
    list,
    title: `${title}/${place}`,
    kind,
    place,
  })),
);

/** All of Ganeti's instance query fields except the hypervisor-specific ones. */
export const INSTANCE_FIELDS: readonly Field[] = [
  ...BASE_FIELDS,
  ...INDEXED_FIELDS.map(({ name, title, kind, list, place }) => ({
    name,
    title,
    kind,
    doc: `Item ${place} of ${list}, counting from 0`,
  })),
];

export function instanceRows(
  queries: Queries,
  requested: ReadonlySet<string>,
  showsSecrets: boolean,
): readonly Row[] {
  const indexedFields = INDEXED_FIELDS.filter(({ name }) => requested.has(name));
  return instanceViews(queries).map((view) => {
    const { instance, host } = view;
    const full: Row = {
      ...toInstance(queries, view, showsSecrets),
      "nic.vlans": instance.nics.map(({ vlan }) => vlan ?? ""),
    };
    const group = host === null ? undefined : groupOf(queries.registry, host);
    const item = (list: string, index: number): unknown => (full[list] as readonly unknown[])[index] ?? null;
    const { min, max } = instance.memory;
    return {
      ...full,
      ...Object.fromEntries(indexedFields.map(({ name, list, place }) => [name, item(list, place)])),
      admin_state_source: "admin",
      admin_up: instance.wanted === "up",
      "be/always_failover": false,
      "be/auto_balance": instance.autoBalance,
      "be/maxmem": max,
      "be/memory": max,
      "be/minmem": min,
      "be/spindle_use": instance.spindles,
      "be/vcpus": wholeVcpusOf(instance),
      vcpus: wholeVcpusOf(instance),
      console: consoleOf(queries, view),
      "disk.count": instance.disks.length,
      "nic.count": instance.nics.length,
      disks_active: instance.wanted === "up",
      forthcoming: false,
      hypervisor: HYPERVISORS[instance.kind],
      osparams: full["custom_osparams"],
      "pnode.group": group?.name ?? null,
      "pnode.group.uuid": group?.uuid ?? null,
      "snodes.group": secondariesOf(queries, instance).map((one) => one.group?.name ?? null),
      "snodes.group.uuid": secondariesOf(queries, instance).map((one) => one.group?.uuid ?? null),
      sda_size: instance.disks[0]?.size ?? null,
      sdb_size: instance.disks[1]?.size ?? null,
      bridge: item("nic.bridges", 0),
      ip: item("nic.ips", 0),
      mac: item("nic.macs", 0),
      nic_link: item("nic.links", 0),
      nic_mode: item("nic.modes", 0),
      nic_network: item("nic.networks", 0),
    };
  });
}
