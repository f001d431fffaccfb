import { expect, test } from "vitest";

import { operationTitle } from "#web/data/operation-titles.ts";

test.each([
  ["CREATE_DATABASE", "Create database"],
  ["OP_NODE_ADD", "Host add"],
  ["OP_GROUP_ASSIGN_NODES", "Host group assign hosts"],
  ["OP_CLUSTER_SET_PARAMS", "Cluster set params"],
  ["CLUSTER_ADD_NODES", "Scaling group add instances"],
  ["NODE_CHECK", "Scaling group instance check"],
  ["node.register", "Database node register"],
  ["cluster.configure", "Cluster configure"],
  ["replicaset.set_master", "Replicaset set primary"],
])("%s is shown as %s", (name, title) => {
  expect(operationTitle(name)).toBe(title);
});
