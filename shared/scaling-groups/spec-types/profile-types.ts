import { PROFILE_OPTION_FIELDS } from "#shared/scaling-groups/instance-profile.ts";
import type { Fields } from "#shared/scaling-groups/spec-property-resolver.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { SpecType } from "./policy-types.ts";

interface NodeOperation {
  readonly does: CommandOf<"elasticnode.operate">["operation"];
  readonly description: string;
  readonly parameters: Fields;
}

export interface ProfileType extends SpecType {
  readonly operations: Readonly<Record<string, NodeOperation>>;
}

const REBOOT: Fields = {
  type: {
    type: "String",
    description: "SOFT shuts the instance down gracefully; HARD kills it.",
    default: "SOFT",
    allowed: ["SOFT", "HARD"],
  },
};
const OPERATIONS = {
  reboot: { does: "reboot", description: "Restarts the instance.", parameters: REBOOT },
  rebuild: { does: "rebuild", description: "Recreates the instance's disks and starts it.", parameters: {} },
  start: { does: "start", description: "Starts the instance.", parameters: {} },
  stop: { does: "stop", description: "Stops the instance.", parameters: {} },
} as const;

const TIMEOUT: Fields = {
  timeout: { type: "Integer", description: "Ignored: the instance always has 20 seconds to shut down." },
};
const CONTAINER_OPERATIONS = {
  restart: { does: "reboot", description: "Restarts the instance.", parameters: TIMEOUT },
  start: { does: "start", description: "Starts the instance.", parameters: {} },
  stop: { does: "stop", description: "Stops the instance.", parameters: TIMEOUT },
} as const;

const storedOnly = (type: "String" | "Boolean" | "Map" | "List") =>
  ({ type, description: "Stored but not used." }) as const;

const SERVER: Fields = {
  flavor: {
    type: "String",
    description: "Instance size: a standard Nova flavor by name or number, or VCPUSxMIB, such as 2x4096.",
    required: true,
    updatable: true,
  },
  image: { type: "String", description: "Image to run, from those that hosts offer.", updatable: true },
  metadata: { type: "Map", description: "Short strings passed to the instance.", updatable: true },
  user_data: { type: "String", description: "A short string passed to the instance." },
  name: { ...storedOnly("String"), updatable: true },
  networks: { ...storedOnly("List"), updatable: true },
  admin_pass: { type: "String", description: "Not stored: instances have no password." },
  auto_disk_config: { ...storedOnly("Boolean"), default: true },
  availability_zone: { type: "String", description: "Host group in which the nodes are placed." },
  block_device_mapping_v2: storedOnly("List"),
  config_drive: storedOnly("Boolean"),
  context: storedOnly("Map"),
  key_name: storedOnly("String"),
  personality: storedOnly("List"),
  scheduler_hints: storedOnly("Map"),
  security_groups: storedOnly("List"),
};

const CONTAINER: Fields = {
  image: { type: "String", description: "Image to run, from those that hosts offer.", required: true },
  command: { type: "String", description: "A short string passed to the instance." },
  name: { ...storedOnly("String"), updatable: true },
  host_node: { type: "String", description: "Run the container on the same host as this node." },
  host_cluster: {
    type: "String",
    description: "Run the container on a host that has a node of this cluster.",
  },
  port: {
    type: "Integer",
    description: "Stored but not used: muster does not connect to Docker.",
    default: 2375,
  },
  context: storedOnly("Map"),
};

const STACK: Fields = {
  template: { ...storedOnly("Map"), updatable: true },
  template_url: { ...storedOnly("String"), updatable: true },
  parameters: { ...storedOnly("Map"), updatable: true },
  files: { ...storedOnly("Map"), updatable: true },
  environment: { ...storedOnly("Map"), updatable: true },
  timeout: { type: "Integer", description: "Timeout in minutes. Stored but not used.", updatable: true },
  disable_rollback: { ...storedOnly("Boolean"), default: true },
  context: storedOnly("Map"),
};

const INSTANCE: Fields = {
  system: {
    type: "String",
    description: "Image to run, from those that hosts offer.",
    required: true,
    updatable: true,
  },
  memory: { type: "Integer", description: "Memory limit, in MiB.", default: 128, updatable: true },
  vcpus: { type: "Number", description: "Number of vCPUs; 0 reserves none.", default: 1, updatable: true },
  disks: {
    type: "List",
    description: "Disk sizes, in MiB.",
    schema: { "*": { type: "Integer", description: "One disk." } },
    updatable: true,
  },
  params: { type: "Map", description: "Short strings passed to the instance.", updatable: true },
  env: {
    type: "Map",
    description: "Environment variables: strings, or references to secrets and databases.",
    updatable: true,
  },
  ...PROFILE_OPTION_FIELDS,
};

/** All profile types, in the order in which the API lists them. */
export const PROFILE_TYPES: readonly ProfileType[] = [
  {
    name: "container.dockerinc.docker",
    version: "1.0",
    support: [{ since: "2017.02", status: "EXPERIMENTAL" }],
    fields: CONTAINER,
    operations: CONTAINER_OPERATIONS,
  },
  {
    name: "muster.instance",
    version: "1.0",
    support: [{ since: "2026.12", status: "SUPPORTED" }],
    fields: INSTANCE,
    operations: OPERATIONS,
  },
  {
    name: "os.heat.stack",
    version: "1.0",
    support: [{ since: "2016.04", status: "SUPPORTED" }],
    fields: STACK,
    operations: {},
  },
  {
    name: "os.nova.server",
    version: "1.0",
    support: [{ since: "2016.04", status: "SUPPORTED" }],
    fields: SERVER,
    operations: OPERATIONS,
  },
];
