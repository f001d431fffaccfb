import type { FastifyPluginAsync } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { InstanceKind } from "#shared/model/instances.ts";
import { hostParametersOf, policyOf } from "#shared/registry/queries/instance-policy.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { versionOf } from "#shared/registry/versions.ts";

import { READ_INFO } from "./gates.ts";
import { DISK_PARAMETERS } from "./group-view.ts";
import { hvparamsOf, HYPERVISORS, hypervisorsNow } from "./hypervisors.ts";
import { toNdparams } from "./node-view.ts";
import { serve } from "./serve.ts";
import { toSeconds } from "./text.ts";

/** The version of Ganeti whose shapes these are: clients go by it. */
const GANETI = "3.0.2";
/** The same, of its configuration and protocol. */
const GANETI_VERSION = 3_000_000;

/** Python's words for processors, where Node has its own. */
const MACHINES: Readonly<Record<string, string>> = { x64: "x86_64", arm64: "aarch64", ia32: "i686" };

/** By the name of Ganeti's own, for clients that pass on what they read here; any other does as well. */
const ALLOCATOR = "hail";

/** What an instance has that asks for nothing. */
const INSTANCE_DEFAULTS = {
  minmem: 128,
  maxmem: 128,
  vcpus: 1,
  auto_balance: true,
  always_failover: false,
  spindle_use: 1,
};

/** All that Ganeti 3.0 tells of a cluster; what this one has nothing of is empty. */
const EMPTY = {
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

export const infoRoutes: FastifyPluginAsync<{ queries: Queries }> = async (app, { queries }) => {
  serve(app, { method: "GET", url: "/2/info", config: READ_INFO }, () => toInfo(queries));
};

export function toInfo(queries: Queries) {
  const { registry, agent, inventory } = queries;
  const { cluster } = registry;
  if (cluster === null) throw new AppError("not_in_cluster", {});
  const { leader } = queries.status();
  const { architecture } = inventory.current().static.cpu;
  const policy = policyOf(registry);
  const hypervisors = hypervisorsNow(queries);
  const kinds = InstanceKind.enum.filter((kind) => hypervisors.includes(HYPERVISORS[kind]));
  return {
    software_version: GANETI,
    protocol_version: GANETI_VERSION,
    config_version: GANETI_VERSION,
    os_api_version: 20,
    export_version: 0,
    vcs_version: `muster ${agent.softwareVersion}`,
    architecture: ["64bits", MACHINES[architecture] ?? architecture],
    name: cluster.name,
    // A text always: some clients read nothing at all otherwise.
    master: leader === null ? "" : nameOf(registry, leader),
    default_hypervisor: hypervisors[0],
    enabled_hypervisors: hypervisors,
    // Clients look for those of each.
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
    ...EMPTY,
  };
}
