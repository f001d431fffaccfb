import type { Queries } from "#agent/api/ports.ts";
import { instanceViews } from "#shared/instances/status-views.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { INSTANCE_DISKS_MAX } from "#shared/registry/limits.ts";

import { consoleOf } from "./ssh-console-info.ts";
import { HYPERVISORS } from "./hypervisors.ts";
import { secondariesOf, toInstance } from "./instance-view.ts";
import { fields, type Field, type Kind, type Row } from "./resource-query-types.ts";

/** Number of NICs that have indexed query fields in Ganeti. */
const NIC_FIELDS_MAX = 8;

const BASE_FIELDS = fields(
  ["name", "Instance", "text", "Name of the instance"],
  ["admin_state", "InstanceState", "text", "What it is to do: up, down or offline"],
  ["admin_state_source", "InstanceStateSource", "text", "Who wants that"],
  ["admin_up", "Autostart", "bool", "Whether it is to run"],
  ["be/always_failover", "be/always_failover", "bool", "Not used here"],
  ["be/auto_balance", "Auto_balance", "bool", "Whether it is started elsewhere when its node fails"],
  ["be/maxmem", "ConfigMaxMem", "unit", "Memory that it may have, in MiB"],
  ["be/memory", "ConfigMaxMem", "unit", "Memory that it may have, in MiB"],
  ["be/minmem", "ConfigMinMem", "unit", "Memory that it needs, in MiB"],
  ["be/spindle_use", "be/spindle_use", "number", "Disks of its node that it keeps busy"],
  ["be/vcpus", "ConfigVCPUs", "number", "Processors that it may have"],
  ["beparams", "BackendParameters", "other", "The last seven in one"],
  ["bridge", "NicBridge/0", "text", "Bridge of its first network card"],
  ["console", "Console", "other", "How to see what it says"],
  ["custom_beparams", "CustomBackendParameters", "other", "Those that are its own"],
  ["custom_hvparams", "CustomHypervisorParameters", "other", "What was said of its virtual machine"],
  ["custom_nicparams", "CustomNicParameters", "other", "What of its network cards is their own"],
  ["custom_osparams", "CustomOpSysParameters", "other", "What its system is told"],
  ["disk.count", "Disks", "number", "Number of its disks"],
  ["disk.names", "Disk_names", "other", "Names of its disks"],
  ["disk.sizes", "Disk_sizes", "other", "Sizes of its disks, in MiB"],
  ["disk.spindles", "Disk_spindles", "other", "Not used here"],
  ["disk.uuids", "Disk_UUIDs", "other", "UUIDs of its disks"],
  ["disk_template", "Disk_template", "text", "Where its disks are"],
  ["disk_usage", "DiskUsage", "unit", "Storage that it takes, in MiB"],
  ["disks_active", "DisksActive", "bool", "Whether its disks are in use"],
  ["forthcoming", "Forthcoming", "bool", "Whether it is only planned"],
  ["hvparams", "HypervisorParameters", "other", "All that holds for its virtual machine"],
  ["hypervisor", "Hypervisor", "text", "What runs it"],
  ["ip", "NicIP/0", "text", "Address of its first network card"],
  ["mac", "NicMAC/0", "text", "Hardware address of its first network card"],
  ["network_port", "Network_port", "other", "Not used here"],
  ["nic.bridges", "NIC_bridges", "other", "Bridges of its network cards"],
  ["nic.count", "NICs", "number", "Number of its network cards"],
  ["nic.ips", "NIC_IPs", "other", "Their addresses"],
  ["nic.links", "NIC_links", "other", "What they are connected to"],
  ["nic.macs", "NIC_MACs", "other", "Their hardware addresses"],
  ["nic.modes", "NIC_modes", "other", "How they are connected"],
  ["nic.names", "NIC_Names", "other", "Their names"],
  ["nic.networks", "NIC_networks", "other", "UUIDs of their networks"],
  ["nic.networks.names", "NIC_networks_names", "other", "Names of their networks"],
  ["nic.uuids", "NIC_UUIDs", "other", "Their UUIDs"],
  ["nic.vlans", "NIC_VLANs", "other", "Their VLANs"],
  ["nic_link", "NicLink/0", "text", "What its first network card is connected to"],
  ["nic_mode", "NicMode/0", "text", "How its first network card is connected"],
  ["nic_network", "NicNetwork/0", "text", "Network of its first network card"],
  ["oper_ram", "Memory", "unit", "Memory that it has now, in MiB"],
  ["oper_state", "Running", "bool", "Whether it runs"],
  ["oper_vcpus", "VCPUs", "number", "Processors that it has now"],
  ["os", "OS", "text", "What it runs"],
  ["osparams", "OpSysParameters", "other", "What its system is told"],
  ["pnode", "Primary_node", "text", "Where it runs"],
  ["pnode.group", "PrimaryNodeGroup", "text", "Group of that node"],
  ["pnode.group.uuid", "PrimaryNodeGroupUUID", "text", "UUID of that group"],
  ["sda_size", "Disk/0", "unit", "Size of its first disk, in MiB"],
  ["sdb_size", "Disk/1", "unit", "Size of its second disk, in MiB"],
  ["snodes", "Secondary_Nodes", "other", "The node that has its replica"],
  ["snodes.group", "SecondaryNodesGroups", "other", "Their groups"],
  ["snodes.group.uuid", "SecondaryNodesGroupsUUID", "other", "UUIDs of these groups"],
  ["status", "Status", "text", "How it is"],
  ["vcpus", "ConfigVCPUs", "number", "Processors that it may have"],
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
    doc: `Number ${place} of ${list}, counted from 0`,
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
      "be/vcpus": instance.vcpus,
      vcpus: instance.vcpus,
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
