import { expect, test } from "vitest";

import { pendingDefaultsOf } from "#shared/instances/pending-defaults.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

const instanceWith = (fields: object) =>
  ({ kind: "process", nics: [], params: {}, ...fields }) as unknown as Instance;

test.each([
  ["a program", {}, true],
  ["a program with a fixed port", { params: { port: "80" } }, false],
  ["a container with one port", { kind: "container", container_port: 80 }, true],
  ["a container with a list of ports", { kind: "container", container_port: [80] }, false],
  ["a container with `uses`", { kind: "container", uses: ["shop"] }, false],
  ["a container on a bridge", { kind: "container", nics: [{ link: "br0" }] }, false],
  ["a VM", { kind: "vm" }, false],
  ["a VM with a forwarded port", { kind: "vm", params: { guest_port: "22" } }, true],
])("whether a restart makes the ports of %s private", (_what, fields, isPending) => {
  const pending = pendingDefaultsOf(instanceWith(fields), { missingDefaults: ["private_ports"] }, "10.0.0.1");
  expect(pending).toEqual(isPending ? ["private_ports"] : []);
});

test.each([
  ["process", ["private_ipc"]],
  ["container", []],
  ["vm", []],
])("whether a %s needs a restart for its own shared memory", (kind, pending) => {
  const process = { missingDefaults: ["private_ipc"] };
  expect(pendingDefaultsOf(instanceWith({ kind }), process, "10.0.0.1")).toEqual(pending);
});

test("only the known defaults that a process is missing are pending", () => {
  const pendingOf = (process: object) => pendingDefaultsOf(instanceWith({}), process, "10.0.0.1");
  expect([pendingOf({}), pendingOf({ missingDefaults: ["future", "memory_limit"] })]).toEqual([
    [],
    ["memory_limit"],
  ]);
});
