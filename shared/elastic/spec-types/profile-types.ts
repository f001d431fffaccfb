import type { Fields } from "#shared/elastic/spec-property-resolver.ts";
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
    description: "SOFT lets it end by itself, HARD does not.",
    default: "SOFT",
    allowed: ["SOFT", "HARD"],
  },
};
const OPERATIONS = {
  reboot: { does: "reboot", description: "Ends what runs, and starts it again.", parameters: REBOOT },
  rebuild: { does: "rebuild", description: "Makes its disks anew, and starts it.", parameters: {} },
  start: { does: "start", description: "Starts it.", parameters: {} },
  stop: { does: "stop", description: "Stops it.", parameters: {} },
} as const;

const TIMEOUT: Fields = {
  timeout: { type: "Integer", description: "Only shown: it has 20 seconds to end by itself." },
};
const CONTAINER_OPERATIONS = {
  restart: { does: "reboot", description: "Ends what runs, and starts it again.", parameters: TIMEOUT },
  start: { does: "start", description: "Starts it.", parameters: {} },
  stop: { does: "stop", description: "Stops it.", parameters: TIMEOUT },
} as const;

const storedOnly = (type: "String" | "Boolean" | "Map" | "List") =>
  ({ type, description: "Kept and shown." }) as const;

const SERVER: Fields = {
  flavor: {
    type: "String",
    description: "Its size: one of Nova's own flavors by name or number, or VCPUSxMIB, such as 2x4096.",
    required: true,
    updatable: true,
  },
  image: { type: "String", description: "What runs: a system that hosts offer.", updatable: true },
  metadata: { type: "Map", description: "Short texts that the instance is told.", updatable: true },
  user_data: { type: "String", description: "A short text that the instance is told." },
  name: { ...storedOnly("String"), updatable: true },
  networks: { ...storedOnly("List"), updatable: true },
  admin_pass: { type: "String", description: "Not kept: instances have no password." },
  auto_disk_config: { ...storedOnly("Boolean"), default: true },
  availability_zone: { type: "String", description: "A node group; its nodes are placed in it." },
  block_device_mapping_v2: storedOnly("List"),
  config_drive: storedOnly("Boolean"),
  context: storedOnly("Map"),
  key_name: storedOnly("String"),
  personality: storedOnly("List"),
  scheduler_hints: storedOnly("Map"),
  security_groups: storedOnly("List"),
};

const CONTAINER: Fields = {
  image: { type: "String", description: "What runs: a system that hosts offer.", required: true },
  command: { type: "String", description: "A short text that the instance is told." },
  name: { ...storedOnly("String"), updatable: true },
  host_node: { type: "String", description: "A node; it runs on the same host." },
  host_cluster: { type: "String", description: "A cluster; it runs on one of the hosts of its nodes." },
  port: { type: "Integer", description: "Kept and shown: there is no Docker to be reached.", default: 2375 },
  context: storedOnly("Map"),
};

const STACK: Fields = {
  template: { ...storedOnly("Map"), updatable: true },
  template_url: { ...storedOnly("String"), updatable: true },
  parameters: { ...storedOnly("Map"), updatable: true },
  files: { ...storedOnly("Map"), updatable: true },
  environment: { ...storedOnly("Map"), updatable: true },
  timeout: { type: "Integer", description: "Kept and shown. Minutes.", updatable: true },
  disable_rollback: { ...storedOnly("Boolean"), default: true },
  context: storedOnly("Map"),
};

const INSTANCE: Fields = {
  system: {
    type: "String",
    description: "What runs: a system that hosts offer.",
    required: true,
    updatable: true,
  },
  memory: { type: "Integer", description: "What it may use. MiB.", default: 128, updatable: true },
  vcpus: { type: "Integer", description: "Processors that it may use.", default: 1, updatable: true },
  disks: {
    type: "List",
    description: "Sizes of its disks. MiB.",
    schema: { "*": { type: "Integer", description: "One disk." } },
    updatable: true,
  },
  params: { type: "Map", description: "Short texts that the instance is told.", updatable: true },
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
