import { expect, test } from "vitest";

import {
  instanceStatusWord,
  shownGroupStatus,
  shownGroupInstanceStatus,
} from "#shared/contract/status-words.ts";

test.each([
  ["running", "up", false, "running"],
  ["running", "up", true, "failed"],
  ["running", "down", false, "stopping"],
  ["ERROR_up", "down", false, "stopping"],
  ["ERROR_down", "up", false, "starting"],
  ["ERROR_down", "up", true, "failed"],
  ["ADMIN_down", "down", false, "stopped"],
  ["ADMIN_offline", "offline", false, "stopped"],
  ["USER_down", "up", false, "stopped"],
  ["ERROR_nodedown", "up", false, "host down"],
  ["ERROR_nodeoffline", "up", true, "host offline"],
  ["ERROR_wrongnode", "up", false, "wrong host"],
])(
  "an instance with status %s, desired state %s and is_failing %s is %s",
  (status, state, isFailing, word) => {
    expect(instanceStatusWord({ status, state, is_failing: isFailing })).toBe(word);
  },
);

test.each([
  ["starting", "starting"],
  ["passing", "running"],
  ["failing", "unhealthy"],
])("a process whose health check is %s is %s", (health, word) => {
  expect(instanceStatusWord({ status: "running", state: "up", is_failing: false, health })).toBe(word);
});

test.each([
  ["active", 3, 3, "running"],
  ["active", 2, 3, "degraded"],
  ["active", 0, 0, "stopped"],
  ["error", 1, 3, "degraded"],
  ["warning", 0, 3, "down"],
  ["creating", 0, 3, "starting"],
  ["resizing", 2, 3, "resizing"],
  ["unknown", 0, 3, "unknown"],
])("a group with status %s and %i of %i instances is %s", (status, running, size, word) => {
  expect(shownGroupStatus({ status, reason: "", size, running_count: running }).word).toBe(word);
});

test.each([
  ["active", "running", false, "running"],
  ["active", "running", true, "failed"],
  ["active", "ERROR_nodedown", false, "host down"],
  ["creating", "running", false, "starting"],
  ["creating", "ERROR_down", true, "failed"],
  ["error", "running", false, "unhealthy"],
  ["warning", "ADMIN_down", false, "stopped"],
  ["deleting", "running", false, "stopping"],
  ["unknown", "running", false, "unknown"],
  ["active", null, false, "running"],
  ["warning", null, false, "stopped"],
  ["error", null, false, "failed"],
])(
  "a member with status %s, whose instance has %s and is_failing %s, is %s",
  (status, own, isFailing, word) => {
    const observed = own && { name: "web-1", status: own, state: "up", is_failing: isFailing, problem: null };
    expect(shownGroupInstanceStatus({ status, reason: "", ...(observed && { observed }) }).word).toBe(word);
  },
);

test.each([
  ["Creation succeeded", ""],
  ["Operation 'reboot' succeeded", ""],
  ["all instances are active", ""],
  ["fewer instances are active than the desired 2", "fewer instances are running than the desired 2"],
  ["exited with code 1: no login succeeded", "exited with code 1: no login succeeded"],
])("the reason %j is shown as %j", (reason, shown) => {
  expect(shownGroupStatus({ status: "active", reason, size: 1, running_count: 1 }).reason).toBe(shown);
});
