import { Type } from "typebox";

import { TOKEN_NOTE_CHARS_MAX, TOKEN_TTL_MS_MAX } from "#shared/registry/limits.ts";
import { AllocPolicy } from "#shared/registry/records/host-group.ts";

import { INSTANCE_OPCODES } from "./instance-opcodes.ts";
import { AnyObject, Flag, Text, Texts, type Opcode } from "./opcode-schema.ts";

const Count = Type.Integer({ minimum: 1 });
const StorageType = Type.Enum([
  "file",
  "lvm-pv",
  "lvm-vg",
  "diskless",
  "sharedfile",
  "blockdev",
  "ext",
  "rados",
  "gluster",
]);

const GROUP_DETAILS = {
  group_name: Text,
  alloc_policy: AllocPolicy,
  ndparams: AnyObject,
  diskparams: AnyObject,
  hv_state: AnyObject,
  disk_state: AnyObject,
  ipolicy: AnyObject,
};
const NODE = { node_name: Text, node_uuid: Text };

const IPV4 = "\\d{1,3}(?:\\.\\d{1,3}){3}";
const Address = Type.String({ pattern: `^${IPV4}$` });
/** The Ganeti parameter value that clears a setting. */
const NONE = "none";
const NETWORK_DETAILS = {
  network_name: Text,
  gateway: Type.String({ pattern: `^(?:${IPV4}|${NONE})$` }),
  network6: Type.String({ pattern: `^(?:[\\da-fA-F:.]{2,45}/\\d{1,3}|${NONE})$` }),
  gateway6: Type.String({ pattern: `^(?:[\\da-fA-F:.]{2,45}|${NONE})$` }),
  mac_prefix: Text,
  add_reserved_ips: Type.Array(Address),
};

/** Unsupported Ganeti cluster parameters, listed so that they get a specific error. */
export const GANETI_ONLY_CLUSTER_PARAMS: readonly string[] = `
  hv_state disk_state vg_name enabled_hypervisors hvparams beparams os_hvp osparams
  osparams_private_cluster diskparams max_running_jobs max_tracked_jobs uid_pool add_uids remove_uids
  maintain_node_health prealloc_wipe_disks nicparams drbd_helper default_iallocator
  default_iallocator_params mac_prefix master_netdev master_netmask reserved_lvs hidden_os
  blacklisted_os use_external_mip_script enabled_disk_templates modify_etc_hosts file_storage_dir
  shared_file_storage_dir gluster_storage_dir install_image instance_communication_network
  zeroing_image enabled_user_shutdown enabled_data_collectors data_collector_interval
`
  .trim()
  .split(/\s+/);

/** Parameter schemas of the supported Ganeti opcodes. */
export const OPCODES = {
  ...INSTANCE_OPCODES,
  OP_TAGS_SET: { takes: {} },
  OP_TAGS_DEL: { takes: {} },
  OP_GROUP_ADD: { takes: GROUP_DETAILS, needs: ["group_name"], renamed: { name: "group_name" } },
  OP_GROUP_REMOVE: { takes: {} },
  OP_GROUP_RENAME: { takes: { group_name: Text, new_name: Text }, needs: ["new_name"] },
  OP_GROUP_SET_PARAMS: {
    takes: GROUP_DETAILS,
    renamed: { custom_ndparams: "ndparams", custom_ipolicy: "ipolicy", custom_diskparams: "diskparams" },
  },
  OP_GROUP_ASSIGN_NODES: {
    takes: { group_name: Text, force: Flag, nodes: Texts, node_uuids: Texts },
    needs: ["nodes"],
  },
  OP_NODE_ADD: {
    takes: {
      token: Text,
      note: Type.String({ maxLength: TOKEN_NOTE_CHARS_MAX }),
      ttl_s: Type.Integer({ minimum: 1, maximum: TOKEN_TTL_MS_MAX / 1000 }),
    },
  },
  OP_NODE_REMOVE: { takes: {} },
  OP_NODE_SET_PARAMS: {
    takes: {
      ...NODE,
      force: Flag,
      hv_state: AnyObject,
      disk_state: AnyObject,
      master_candidate: Flag,
      offline: Flag,
      drained: Flag,
      auto_promote: Flag,
      master_capable: Flag,
      vm_capable: Flag,
      secondary_ip: Text,
      ndparams: AnyObject,
      powered: Flag,
    },
  },
  OP_NODE_EVACUATE: {
    takes: {
      ...NODE,
      early_release: Flag,
      remote_node: Text,
      remote_node_uuid: Text,
      iallocator: Text,
      mode: Type.Enum(["all", "primary-only", "secondary-only"]),
      ignore_soft_errors: Flag,
    },
    needs: ["mode"],
  },
  OP_NODE_MIGRATE: {
    takes: {
      ...NODE,
      mode: Type.Enum(["live", "non-live"]),
      live: Flag,
      target_node: Text,
      target_node_uuid: Text,
      allow_runtime_changes: Flag,
      ignore_ipolicy: Flag,
      iallocator: Text,
    },
  },
  OP_NODE_POWERCYCLE: { takes: { force: Flag } },
  OP_NODE_QUERY_STORAGE: { takes: { storage_type: StorageType } },
  OP_NODE_MODIFY_STORAGE: { takes: {} },
  OP_REPAIR_NODE_STORAGE: { takes: {} },
  OP_NETWORK_ADD: {
    takes: {
      ...NETWORK_DETAILS,
      network: Type.String({ pattern: `^${IPV4}/\\d{1,2}$` }),
      conflicts_check: Flag,
      tags: Texts,
    },
    needs: ["network_name", "network"],
    renamed: { name: "network_name" },
  },
  OP_NETWORK_REMOVE: { takes: { force: Flag } },
  OP_NETWORK_RENAME: { takes: { new_name: Text }, needs: ["new_name"] },
  OP_NETWORK_SET_PARAMS: { takes: { ...NETWORK_DETAILS, remove_reserved_ips: Type.Array(Address) } },
  OP_NETWORK_CONNECT: {
    takes: {
      group_name: Text,
      network_mode: Type.Enum(["bridged", "routed", "openvswitch"]),
      network_link: Text,
      network_vlan: Type.String({ maxLength: 64 }),
      conflicts_check: Flag,
    },
    needs: ["group_name", "network_mode", "network_link"],
  },
  OP_NETWORK_DISCONNECT: { takes: { group_name: Text }, needs: ["group_name"] },
  OP_CLUSTER_REDIST_CONF: { takes: {} },
  OP_CLUSTER_SET_PARAMS: {
    takes: {
      force: Flag,
      candidate_pool_size: Count,
      ipolicy: AnyObject,
      ndparams: AnyObject,
      ...Object.fromEntries(GANETI_ONLY_CLUSTER_PARAMS.map((name) => [name, Type.Unknown()])),
    },
  },
} as const satisfies Record<string, Opcode>;
export type OpcodeName = keyof typeof OPCODES;
