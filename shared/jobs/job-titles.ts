import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { Job, JobOp } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type Operation = Pick<JobOp, "name" | "params">;
type Params = Operation["params"];

/** The title of each job operation, by its stored name. `%` stands for the name of its subject. */
const TITLES: Readonly<Record<string, string | ((params: Params) => string)>> = {
  APPLY: manifestTitle,
  RESTART_AGENTS: "Restart agents",
  RESTART_HOST_PROCESSES: "Restart the outdated processes of host %",
  DRAIN_HOST: "Drain host %",
  DELETE_LEFTOVER: "Delete leftover %",

  CREATE_DATABASE: "Create database %",
  CHANGE_DATABASE: "Change database %",
  SCALE_DATABASE: "Change the replicas of database %",
  SWITCH_DATABASE: "Switch the primary of database %",
  UPGRADE_DATABASE: "Upgrade database %",
  RESTORE_DATABASE: "Restore database %",
  IMPORT_DATABASE: "Import into database %",
  EXPORT_DATABASE: "Export database %",
  DELETE_DATABASE: "Delete database %",
  DATABASE_BACKUP: "Back up database %",
  DATABASE_EXPORT: "Export database %",
  DATABASE_RENEW: "Resync a replica of database %",
  DATABASE_RESTORE: "Restore database %",

  OP_INSTANCE_CREATE: "Create instance %",
  OP_INSTANCE_MULTI_ALLOC: "Create several instances",
  OP_INSTANCE_STARTUP: "Start instance %",
  OP_INSTANCE_SHUTDOWN: "Stop instance %",
  OP_INSTANCE_REBOOT: "Restart instance %",
  OP_INSTANCE_SET_PARAMS: "Change instance %",
  OP_INSTANCE_RENAME: "Rename instance %",
  OP_INSTANCE_REINSTALL: "Reinstall instance %",
  OP_INSTANCE_FAILOVER: "Move instance %",
  OP_INSTANCE_MIGRATE: "Migrate instance %",
  OP_INSTANCE_QUERY_DATA: "Inspect instance %",
  OP_INSTANCE_REMOVE: "Delete instance %",
  OP_INSTANCE_GROW_DISK: "Grow a disk of instance %",
  OP_INSTANCE_ACTIVATE_DISKS: "Activate the disks of instance %",
  OP_INSTANCE_DEACTIVATE_DISKS: "Deactivate the disks of instance %",
  OP_INSTANCE_RECREATE_DISKS: "Rebuild the disks of instance %",
  OP_INSTANCE_REPLACE_DISKS: "Replace the disk replica of instance %",
  OP_BACKUP_PREPARE: "Prepare the export of instance %",
  OP_BACKUP_EXPORT: "Export instance %",
  INSTANCE_SNAPSHOT: "Back up instance %",
  INSTANCE_RESTORE: "Restore instance %",
  INCARNATION_BACKUPS_DELETE: "Delete the backups of incarnation %",
  INSTANCE_BACKUP_DELETE: "Delete a backup of instance %",

  SCALING_GROUP_START: "Start scaling group %",
  CLUSTER_CREATE: "Create scaling group %",
  CLUSTER_UPDATE: ({ inputs }) => {
    const { rollback, restart } = (inputs ?? {}) as Params;
    return `${rollback === true ? "Roll back" : restart === true ? "Restart" : "Update"} scaling group %`;
  },
  CLUSTER_RESIZE: "Resize scaling group %",
  CLUSTER_SCALE_OUT: "Grow scaling group %",
  CLUSTER_SCALE_IN: "Shrink scaling group %",
  CLUSTER_ADD_NODES: "Add instances to scaling group %",
  CLUSTER_DEL_NODES: "Remove instances from scaling group %",
  CLUSTER_REPLACE_NODES: "Replace instances of scaling group %",
  CLUSTER_CHECK: "Check scaling group %",
  CLUSTER_RECOVER: "Recover scaling group %",
  CLUSTER_OPERATION: "Run an operation on scaling group %",
  CLUSTER_ATTACH_POLICY: "Attach a policy to scaling group %",
  CLUSTER_DETACH_POLICY: "Detach a policy from scaling group %",
  CLUSTER_UPDATE_POLICY: "Change a policy of scaling group %",
  CLUSTER_DELETE: "Delete scaling group %",
  NODE_CREATE: "Create instance %",
  NODE_ADOPT: "Adopt instance %",
  NODE_UPDATE: "Update instance %",
  NODE_CHECK: "Check instance %",
  NODE_RECOVER: "Recover instance %",
  NODE_OPERATION: "Run an operation on instance %",
  NODE_DELETE: "Delete instance %",

  VOLUME_CREATE: "Create volume %",
  VOLUME_GROW: "Grow volume %",
  VOLUME_MOVE: "Move volume %",
  VOLUME_SNAPSHOT: "Back up volume %",
  VOLUME_RESTORE: "Restore volume %",
  VOLUME_BACKUP_DELETE: "Delete a backup of volume %",
  VOLUME_DELETE: "Delete volume %",

  OP_NODE_ADD: "Add host %",
  OP_NODE_SET_PARAMS: hostChangeTitle,
  OP_NODE_EVACUATE: "Move all instances off host %",
  OP_NODE_MIGRATE: "Move all instances off host %",
  OP_NODE_POWERCYCLE: "Power-cycle host %",
  OP_NODE_QUERY_STORAGE: "List the storage of host %",
  OP_NODE_MODIFY_STORAGE: "Change the storage of host %",
  OP_REPAIR_NODE_STORAGE: "Repair the storage of host %",
  OP_NODE_REMOVE: "Remove host %",
  OP_GROUP_ADD: "Create host group %",
  OP_GROUP_SET_PARAMS: "Change host group %",
  OP_GROUP_RENAME: "Rename host group %",
  OP_GROUP_ASSIGN_NODES: "Assign hosts to host group %",
  OP_GROUP_REMOVE: "Delete host group %",
  OP_NETWORK_ADD: "Create network %",
  OP_NETWORK_SET_PARAMS: "Change network %",
  OP_NETWORK_RENAME: "Rename network %",
  OP_NETWORK_CONNECT: "Connect network %",
  OP_NETWORK_DISCONNECT: "Disconnect network %",
  OP_NETWORK_REMOVE: "Delete network %",
  OP_CLUSTER_SET_PARAMS: "Change the cluster's parameters",
  OP_CLUSTER_REDIST_CONF: "Redistribute the cluster's configuration",
  OP_TAGS_SET: ({ name }) => `Add tags to ${name === undefined ? "the cluster" : "%"}`,
  OP_TAGS_DEL: ({ name }) => `Remove tags from ${name === undefined ? "the cluster" : "%"}`,
};

/** The parameters that can name an operation's subject, most specific first. */
const SUBJECT_PARAMS = [
  "instance_name",
  "network_name",
  "group_name",
  "node_name",
  "of",
  "name",
  "instances",
  "nodes",
];

/** The subject parameters that can name a host. Only for these is the member list searched. */
const HOST_PARAMS = ["node_name", "nodes", "name"];

/** Says in plain words what a job does, such as `Drain host web-1`. */
export function jobTitle(state: Readonly<RegistryState>, { ops }: Pick<Job, "ops">): string {
  const [first = "", ...others] = new Set(ops.map((op) => operationTitle(state, op)));
  return withMore(first, others.length);
}

/** An operation that only a newer version knows keeps its stored name. */
export function operationTitle(state: Readonly<RegistryState>, { name, params }: Operation): string {
  const known = TITLES[name] ?? name;
  const title = typeof known === "string" ? known : known(params);
  return name === "APPLY" ? title : title.replace("%", () => subjectOf(state, params)).trim();
}

function subjectOf(state: Readonly<RegistryState>, params: Params): string {
  for (const key of SUBJECT_PARAMS) {
    const [named] = [params[key]].flat();
    if (typeof named === "string") return nameByUuid(state, key, named) ?? named;
  }
  // An operation on one replica has only that replica's UUID, which has no name once the replica is deleted.
  const { replicaSets = [], nodes = [] } = appliedConfiguration(state) ?? {};
  const isSubject = ({ uuid }: { readonly uuid: string }): boolean => uuid === params["node"];
  return replicaSets.find((set) => set.nodes.some(isSubject))?.name ?? nodes.find(isSubject)?.name ?? "";
}

/** Clients may give a subject's UUID instead of its name. */
function nameByUuid(state: Readonly<RegistryState>, key: string, uuid: string): string | undefined {
  const record = state.instances.get(uuid) ?? state.groups.get(uuid) ?? state.networks.get(uuid);
  if (record !== undefined || !HOST_PARAMS.includes(key)) return record?.name;
  return state.members.values().find((member) => member.uuid === uuid)?.name;
}

function hostChangeTitle({ drained, offline, master, master_candidate: mayVote }: Params): string {
  if (drained === true) return "Drain host %";
  if (offline === true) return "Mark host % offline";
  if (master === true) return "Make host % the leader";
  if (mayVote === true) return "Let host % vote";
  // The role `regular` clears both flags, whether or not the host was out of service.
  if (drained === false || offline === false) return "Put host % in service";
  return mayVote === false ? "Stop host % from voting" : "Change host %";
}

function manifestTitle({ first_change: first, changes }: Params): string {
  if (typeof first !== "string") return "Apply a manifest";
  return withMore(first.charAt(0).toUpperCase() + first.slice(1), Number(changes) - 1);
}

function withMore(title: string, more: number): string {
  return more > 0 ? `${title}, and ${more} more` : title;
}
