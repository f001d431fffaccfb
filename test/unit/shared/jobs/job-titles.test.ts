import { expect, test } from "vitest";

import { DATABASE_ORDERS } from "#shared/databases/plans/plan-dispatch.ts";
import { operationTitle } from "#shared/jobs/job-titles.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

const { state } = new LocalRegistry();

/** Strings in the sources that look like the name of a job operation, but are none. */
const OTHER_NAMES = [
  "OP_ID",
  "INSTANCE_BE",
  "INSTANCE_HV",
  "INSTANCE_NAME",
  "NODE_LEAVE",
  "NODE_MOVE",
  "NODE_STATUS_POLLING",
];

test("every job operation has a title", () => {
  const quoted = repositoryFiles()
    .filter((path) => /^(?:agent|shared)\/.*\.ts$/.test(path))
    .flatMap(
      (path) => read(path).match(/(?<=")(?:OP|CLUSTER|NODE|INSTANCE|DATABASE|RESTART)_[A-Z_]+(?=")/g) ?? [],
    );
  const names = new Set([...quoted, ...Object.keys(DATABASE_ORDERS).map((name) => name.toUpperCase())]);
  const untitled = [...names].filter((name) => operationTitle(state, { name, params: {} }) === name);
  expect(untitled.toSorted()).toEqual(OTHER_NAMES.toSorted());
});

test.each([
  ["OP_NODE_SET_PARAMS", { node_name: "h1", drained: true }, "Drain host h1"],
  [
    "OP_NODE_SET_PARAMS",
    { node_name: "h1", drained: false, master_candidate: false },
    "Put host h1 in service",
  ],
  ["OP_NODE_SET_PARAMS", { node_name: "h1", ndparams: {} }, "Change host h1"],
  ["OP_NETWORK_CONNECT", { network_name: "lan", group_name: "default" }, "Connect network lan"],
  ["OP_TAGS_SET", { kind: "cluster", tags: ["a"] }, "Add tags to the cluster"],
  ["CLUSTER_RESIZE", { of: "$& 100%" }, "Resize scaling group $& 100%"],
  ["APPLY", { changes: 3, first_change: "create instance 100%" }, "Create instance 100%, and 2 more"],
  ["APPLY", { changes: 3 }, "Apply a manifest"],
])("%s with %j is called %s", (name, params, title) => {
  expect(operationTitle(state, { name, params })).toBe(title);
});

test("a host or host group that was given by its UUID is called by its name", () => {
  const log = withHosts(1);
  const uuid = "0c1f6f0e-5c1b-4d3a-9f55-2f6f1a7c9b10";
  log.state.groups.set(uuid, { uuid, name: "edge" } as never);
  const [host] = log.state.members.values();
  const titleOf = (name: string, params: Record<string, unknown>) =>
    operationTitle(log.state, { name, params });
  expect(titleOf("OP_NODE_REMOVE", { node_name: host?.uuid })).toBe(`Remove host ${host?.name}`);
  expect(titleOf("OP_GROUP_REMOVE", { group_name: uuid })).toBe("Delete host group edge");
});
