import { Type } from "typebox";

import { INSTANCE_DISKS_MAX, INSTANCE_GRACE_S_MAX, INSTANCE_NICS_MAX } from "#shared/registry/limits.ts";

import { AnyObject, Flag, Text, Texts, type Opcode } from "./opcode-schema.ts";

const Seconds = Type.Integer({ minimum: 0, maximum: INSTANCE_GRACE_S_MAX });
/** A number of MiB, or a string with a unit; see `parseSizeMib`. */
const Size = Type.Union([Type.Integer({ minimum: 0 }), Text]);
const Template = Type.Enum([
  "sharedfile",
  "diskless",
  "plain",
  "gluster",
  "blockdev",
  "drbd",
  "file",
  "rbd",
  "ext",
]);
const Hypervisor = Type.Enum(["xen-pvm", "fake", "xen-hvm", "kvm", "chroot", "lxc"]);

const INSTANCE = { instance_name: Text, instance_uuid: Text };
const TARGET = { target_node: Text, target_node_uuid: Text, iallocator: Text, ignore_ipolicy: Flag };

/** Schema of NIC or disk changes: action, target (index, negative from the end, name or UUID), settings. */
const changes = (max: number) =>
  Type.Array(
    Type.Union([
      Type.Tuple([
        Type.Enum(["add", "modify", "remove", "attach", "detach"]),
        Type.Union([Type.Integer(), Text]),
        AnyObject,
      ]),
      Type.Tuple([
        Type.Union([Type.Enum(["add", "remove", "attach", "detach"]), Type.Integer({ minimum: 0 })]),
        AnyObject,
      ]),
    ]),
    { maxItems: 2 * max },
  );

const CREATE: Opcode = {
  takes: {
    instance_name: Text,
    mode: Type.Enum(["create", "import", "remote-import"]),
    disks: Type.Array(AnyObject, { maxItems: INSTANCE_DISKS_MAX }),
    nics: Type.Array(AnyObject, { maxItems: INSTANCE_NICS_MAX }),
    disk_template: Template,
    os_type: Text,
    hypervisor: Hypervisor,
    beparams: AnyObject,
    hvparams: AnyObject,
    osparams: AnyObject,
    osparams_private: AnyObject,
    osparams_secret: AnyObject,
    pnode: Text,
    pnode_uuid: Text,
    snode: Text,
    snode_uuid: Text,
    iallocator: Text,
    group_name: Text,
    tags: Texts,
    start: Flag,
    forthcoming: Flag,
    commit: Flag,
    ignore_ipolicy: Flag,
    no_install: Flag,
    // Creation options accepted for compatibility and ignored, except `file_driver` and the import source.
    force_variant: Flag,
    wait_for_sync: Flag,
    name_check: Flag,
    ip_check: Flag,
    conflicts_check: Flag,
    opportunistic_locking: Flag,
    identify_defaults: Flag,
    instance_communication: Flag,
    file_driver: Text,
    file_storage_dir: Text,
    compress: Text,
    helper_startup_timeout: Type.Integer(),
    helper_shutdown_timeout: Type.Integer(),
    source_handshake: Type.Unknown(),
    source_instance_name: Text,
    source_shutdown_timeout: Seconds,
    source_x509_ca: Text,
    src_node: Text,
    src_node_uuid: Text,
    src_path: Text,
  },
  needs: ["instance_name", "mode", "disks", "nics"],
  renamed: { name: "instance_name", os: "os_type" },
};

const MODIFY: Opcode = {
  takes: {
    ...INSTANCE,
    force: Flag,
    force_variant: Flag,
    ignore_ipolicy: Flag,
    nics: changes(INSTANCE_NICS_MAX),
    disks: changes(INSTANCE_DISKS_MAX),
    beparams: AnyObject,
    runtime_mem: Size,
    hvparams: AnyObject,
    disk_template: Template,
    ext_params: AnyObject,
    file_driver: Text,
    file_storage_dir: Text,
    pnode: Text,
    pnode_uuid: Text,
    remote_node: Text,
    remote_node_uuid: Text,
    iallocator: Text,
    os_name: Text,
    osparams: AnyObject,
    osparams_private: AnyObject,
    wait_for_sync: Flag,
    offline: Flag,
    conflicts_check: Flag,
    hotplug: Flag,
    hotplug_if_possible: Flag,
    instance_communication: Flag,
  },
  renamed: { custom_beparams: "beparams", custom_hvparams: "hvparams" },
};

export const INSTANCE_OPCODES = {
  OP_INSTANCE_CREATE: CREATE,
  OP_INSTANCE_MULTI_ALLOC: {
    takes: {
      instances: Type.Array(AnyObject, { maxItems: 1024 }),
      iallocator: Text,
      opportunistic_locking: Flag,
    },
  },
  OP_INSTANCE_REMOVE: { takes: { shutdown_timeout: Seconds, ignore_failures: Flag } },
  OP_INSTANCE_STARTUP: {
    takes: {
      force: Flag,
      ignore_offline_nodes: Flag,
      hvparams: AnyObject,
      beparams: AnyObject,
      startup_paused: Flag,
    },
  },
  OP_INSTANCE_SHUTDOWN: {
    takes: { force: Flag, ignore_offline_nodes: Flag, timeout: Seconds, admin_state_source: Text },
  },
  OP_INSTANCE_REBOOT: {
    takes: {
      reboot_type: Type.Enum(["soft", "hard", "full"]),
      ignore_secondaries: Flag,
      shutdown_timeout: Seconds,
    },
  },
  OP_INSTANCE_REINSTALL: { takes: {} },
  OP_INSTANCE_RENAME: { takes: { new_name: Text, name_check: Flag, ip_check: Flag }, needs: ["new_name"] },
  OP_INSTANCE_SET_PARAMS: MODIFY,
  OP_INSTANCE_GROW_DISK: {
    takes: { amount: Size, absolute: Flag, wait_for_sync: Flag, ignore_ipolicy: Flag },
    needs: ["amount"],
  },
  OP_INSTANCE_ACTIVATE_DISKS: { takes: { ignore_size: Flag, wait_for_sync: Flag } },
  OP_INSTANCE_DEACTIVATE_DISKS: { takes: { force: Flag } },
  OP_INSTANCE_RECREATE_DISKS: {
    takes: { disks: Type.Array(Type.Unknown()), nodes: Texts, node_uuids: Texts, iallocator: Text },
  },
  OP_INSTANCE_REPLACE_DISKS: {
    takes: {
      mode: Type.Enum([
        "replace_on_primary",
        "replace_on_secondary",
        "replace_new_secondary",
        "replace_auto",
      ]),
      disks: Type.Union([Type.Array(Type.Integer({ minimum: 0 })), Type.String()]),
      remote_node: Text,
      remote_node_uuid: Text,
      iallocator: Text,
      early_release: Flag,
      ignore_ipolicy: Flag,
    },
    needs: ["mode"],
  },
  OP_INSTANCE_MIGRATE: {
    takes: {
      ...TARGET,
      mode: Type.Enum(["live", "non-live"]),
      live: Flag,
      cleanup: Flag,
      allow_failover: Flag,
      allow_runtime_changes: Flag,
      ignore_hvversions: Flag,
    },
  },
  OP_INSTANCE_FAILOVER: {
    takes: { ...TARGET, shutdown_timeout: Seconds, ignore_consistency: Flag, cleanup: Flag },
  },
  OP_INSTANCE_QUERY_DATA: { takes: {} },
  OP_BACKUP_PREPARE: { takes: { mode: Type.Enum(["local", "remote"]) }, needs: ["mode"] },
  OP_BACKUP_EXPORT: {
    takes: {
      target_node: Type.Union([Text, Type.Array(Type.Unknown())]),
      target_node_uuid: Text,
      mode: Type.Enum(["local", "remote"]),
      shutdown: Flag,
      shutdown_timeout: Seconds,
      remove_instance: Flag,
      ignore_remove_failures: Flag,
      compress: Text,
      x509_key_name: Type.Unknown(),
      destination_x509_ca: Text,
      zero_free_space: Flag,
      zeroing_timeout_fixed: Type.Integer(),
      zeroing_timeout_per_mib: Type.Number(),
      long_sleep: Flag,
    },
    needs: ["target_node"],
    renamed: { destination: "target_node" },
  },
} as const satisfies Record<string, Opcode>;
