import {
  AnyObject,
  described,
  each,
  Integer,
  object,
  returns,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { InstanceKind } from "#shared/model/instance-reports.ts";
import { hostParametersOf, policyOf } from "#shared/registry/queries/instance-policy.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { InstancePolicy } from "#shared/registry/records/instance-policy.ts";

import { READ_INFO } from "./route-access.ts";
import { DISK_PARAMETERS } from "./node-group-view.ts";
import { hvparamsOf, HYPERVISORS, availableHypervisors } from "./hypervisors.ts";
import { toNdparams } from "./node-view.ts";
import { defineRoutes } from "./register-route.ts";
import { toSeconds } from "./python-json.ts";
import { RECORD_FIELDS } from "./operation-docs.ts";

/** The emulated Ganeti release; clients adapt their behaviour to it. */
const GANETI_RELEASE = "3.0.2";
const GANETI_VERSION = 3_000_000;

/** Maps Node's CPU architecture names to Python's. */
const ARCHITECTURES: Readonly<Record<string, string>> = { x64: "x86_64", arm64: "aarch64", ia32: "i686" };

/** The name of Ganeti's own allocator, for clients that send it back. Any name is accepted. */
const ALLOCATOR = "hail";

const INSTANCE_DEFAULTS = {
  minmem: 128,
  maxmem: 128,
  vcpus: 1,
  auto_balance: true,
  always_failover: false,
  spindle_use: 1,
};

/** Ganeti 3.0 cluster fields that have no Muster equivalent, with placeholder values. */
const UNSUPPORTED_FIELDS = {
  os_hvp: {},
  osparams: {},
  use_external_mip_script: false,
  volume_group_name: null,
  vg_name: null,
  drbd_usermode_helper: null,
  drbd_helper: null,
  shared_file_storage_dir: "",
  gluster_storage_dir: "",
  maintain_node_health: false,
  uid_pool: [],
  default_iallocator: ALLOCATOR,
  default_iallocator_params: {},
  reserved_lvs: [],
  prealloc_wipe_disks: false,
  hidden_os: [],
  blacklisted_os: [],
  install_image: "",
  instance_communication_network: "",
  zeroing_image: "",
  compression_tools: [],
  enabled_user_shutdown: false,
  enabled_data_collectors: {},
  data_collector_interval: {},
  modify_ssh_setup: false,
  ssh_key_type: "",
  ssh_key_bits: 0,
  master_netdev: "",
};

export const InfoView = object(
  {
    ...RECORD_FIELDS,
    master: described(Text, "The leader node; empty while there is no leader."),
    ...each("software_version vcs_version file_storage_dir", Text),
    ...each("enabled_hypervisors enabled_disk_templates architecture", Texts),
    ...each("hvparams beparams nicparams ndparams", AnyObject),
    ipolicy: InstancePolicy,
    candidate_pool_size: Integer,
  },
  { default_hypervisor: Text },
);

export const infoRoutes = defineRoutes("Cluster", (route, { queries }) => {
  route("GET /2/info", READ_INFO)
    .describe("getInfo", "Get cluster information", returns(InfoView))
    .handle(() => toInfo(queries));
});

export function toInfo(queries: Queries) {
  const { registry, agent, inventory } = queries;
  const { cluster } = registry;
  if (cluster === null) throw new AppError("not_in_cluster", {});
  const { leader } = queries.status();
  const { architecture } = inventory.current().static.cpu;
  const policy = policyOf(registry);
  const hypervisors = availableHypervisors(queries);
  const kinds = InstanceKind.enum.filter((kind) => hypervisors.includes(HYPERVISORS[kind]));
  return {
    software_version: GANETI_RELEASE,
    protocol_version: GANETI_VERSION,
    config_version: GANETI_VERSION,
    os_api_version: 20,
    export_version: 0,
    vcs_version: `muster ${agent.softwareVersion}`,
    architecture: ["64bits", ARCHITECTURES[architecture] ?? architecture],
    name: cluster.name,
    // The leader's name is always a string: some clients otherwise fail to parse the whole response.
    master: leader === null ? "" : nameOf(registry, leader),
    default_hypervisor: hypervisors[0],
    enabled_hypervisors: hypervisors,
    // Clients expect an entry for each enabled hypervisor.
    hvparams: Object.fromEntries(kinds.map((kind) => [HYPERVISORS[kind], hvparamsOf({ kind })])),
    beparams: { default: INSTANCE_DEFAULTS },
    ipolicy: policy,
    nicparams: { default: { mode: "bridged", link: "", vlan: "" } },
    ndparams: toNdparams(hostParametersOf(registry)),
    diskparams: DISK_PARAMETERS,
    candidate_pool_size: cluster.settings.candidatePoolSize,
    max_running_jobs: 20,
    max_tracked_jobs: 20,
    mac_prefix: "aa:00:00",
    master_netmask: 32,
    file_storage_dir: inventory.paths().persistent,
    ctime: toSeconds(cluster.createdAt),
    mtime: toSeconds(Math.max(cluster.createdAt, cluster.recoveredAt ?? 0, cluster.changedAt ?? 0)),
    uuid: cluster.id,
    serial_no: versionOf(registry, "cluster", "") ?? 1,
    tags: cluster.tags ?? [],
    primary_ip_version: 4,
    enabled_disk_templates: policy["disk-templates"],
    ...UNSUPPORTED_FIELDS,
  };
}
