import { type TSchema, Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  type Fields,
  Flag,
  Integer,
  object,
  type OperationDetails,
  orNull,
  partial,
  returns,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";

import { GANETI_ONLY_CLUSTER_PARAMS, type OpcodeName, OPCODES } from "./opcodes.ts";
import type { Opcode } from "./opcode-schema.ts";

const COMMON_PARAMS = {
  depends: described(
    Type.Array(Type.Tuple([Integer, Texts])),
    "Jobs to wait for, each with its acceptable final statuses.",
  ),
  priority: described(Type.Integer({ minimum: -20, maximum: 19 }), "Jobs with lower values run first."),
  comment: Type.String({ maxLength: 1024 }),
  debug_level: Type.Integer({ minimum: 0 }),
};

const Size = described(Type.Union([Integer, Text]), "A number of MiB, or a string such as `2G`.");

/** Detailed schemas for parameters that opcodes accept as any object and validate later. */
const NESTED_SCHEMAS: Fields = {
  beparams: partial({
    ...each("memory minmem maxmem", Size),
    ...each("vcpus spindle_use", Integer),
    auto_balance: Flag,
  }),
};
const CREATE_SCHEMAS: Fields = {
  disks: Type.Array(partial({ size: Size, name: Text })),
  nics: Type.Array(
    partial({
      ...each("network name mac mode link vlan", Text),
      ip: described(Text, "An IP address, or `pool` to allocate a free address from `network`."),
    }),
  ),
};

const FIELD_DESCRIPTIONS: Readonly<Record<string, string>> = {
  os_type: "An image listed by `GET /2/os`.",
  hypervisor: "`chroot` for a program, `kvm` for a virtual machine, `lxc` for a container.",
  disk_template: "One of `diskless`, `file`, `sharedfile` or `drbd`.",
  snode: "With `drbd`, the node that holds the disk replica.",
  pnode: "The node to run the instance on. Default: the node with the most free capacity.",
  osparams:
    "String parameters passed to the instance. They are stored encrypted, and only administrators can read them.",
  osparams_private: "Must be empty.",
  osparams_secret: "Must be empty.",
  iallocator: "Any name is accepted; muster has only one allocator.",
  ipolicy: "Any subset of the fields of an `InstancePolicy`.",
  ndparams: "`spindle_count`, `exclusive_storage`, `cpu_speed`.",
  amount: "A number of MiB, or a string such as `2G`.",
  timeout: "Seconds to wait before the instance is killed.",
  shutdown_timeout: "Seconds to wait before the instance is killed.",
  network: "An IPv4 network, such as `10.0.0.0/24`.",
};

/** Derives an opcode's body schema from its validation table, omitting the `fixed` URL parameters. */
export function parametersOf(name: OpcodeName, fixed: readonly string[] = [], more: Fields = {}): TSchema {
  const { takes, needs = [], renamed = {} }: Opcode = OPCODES[name];
  const inner = { ...NESTED_SCHEMAS, ...(name === "OP_INSTANCE_CREATE" && CREATE_SCHEMAS), ...more };
  const isForeign = (key: string): boolean =>
    name === "OP_CLUSTER_SET_PARAMS" && GANETI_ONLY_CLUSTER_PARAMS.includes(key);
  const fields: Record<string, TSchema> = {};
  for (const [key, checked] of Object.entries(takes)) {
    if (fixed.includes(key) || isForeign(key)) continue;
    const schema = inner[key] ?? checked;
    fields[key] = key in FIELD_DESCRIPTIONS ? described(schema, FIELD_DESCRIPTIONS[key] ?? "") : schema;
  }
  for (const [other, key] of Object.entries(renamed)) {
    const instead = needs.includes(key) ? " One of the two is required." : "";
    fields[other] = described(fields[key] ?? AnyObject, `Alias of \`${key}\`.${instead}`);
  }
  const required = needs.filter((key) => !fixed.includes(key) && !Object.values(renamed).includes(key));
  return { ...partial({ ...fields, ...more, ...COMMON_PARAMS }), required };
}

/** Returns an opcode's body schema; the body is optional unless it has a required parameter. */
export function bodyOf(name: OpcodeName, fixed: readonly string[] = [], more: Fields = {}): TSchema {
  const { needs = [] }: Opcode = OPCODES[name];
  const schema = parametersOf(name, fixed, more);
  return needs.some((key) => !fixed.includes(key)) ? schema : orNull(schema);
}

export const RECORD_FIELDS = {
  ...each("name uuid", Text),
  ...each("ctime mtime", described(Type.Number(), "Seconds since the epoch.")),
  serial_no: Integer,
  tags: Texts,
};

export const Reference = object({ uri: Text }, { id: Type.Union([Text, Integer]), name: Text, uuid: Text });

export const flagParam = (means: string): TSchema => described(Integer, `1: ${means}`);
const JOB_QUERY = {
  "dry-run": flagParam("run the checks only."),
  reason: described(Text, "A reason to store with the job."),
};

export const returnsJob = (more: OperationDetails = {}): OperationDetails => ({
  ...more,
  query: { ...more.query, ...JOB_QUERY },
  responses: { 200: { means: "The ID of the submitted job.", body: Integer } },
});

export interface OpcodeDetails extends OperationDetails {
  /** Opcode parameters that come from the URL instead of the body. */
  readonly omit?: readonly string[];
}

/** Describes a job operation whose body holds an opcode's parameters. */
export const opcodeJob = (name: OpcodeName, { omit, ...more }: OpcodeDetails = {}): OperationDetails =>
  returnsJob({ body: bodyOf(name, omit), ...more });

export const returnsList = (full: TSchema): OperationDetails =>
  returns(Type.Union([Type.Array(full), Type.Array(Reference)]), {
    query: { bulk: flagParam("return full objects instead of references.") },
  });

export const returnsListWithEtag = (full: TSchema): OperationDetails => {
  const { responses, ...details } = returnsList(full);
  const headers = {
    "If-None-Match": described(
      Text,
      "The `ETag` of an earlier `bulk` response; returns 304 if the list is unchanged.",
    ),
  };
  return { ...details, headers, responses: { ...responses, 304: { means: "Unchanged." } } };
};

/** The opcode parameters that name a node, left out of the body when the URL path names it. */
export const NODE_PARAMS = ["node_name", "node_uuid"];
