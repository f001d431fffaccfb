import { expect, test } from "vitest";

import { createInstance, growDisk, type NewInstance } from "#shared/instances/operation-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

const spec = (n: number, size: number, more: Partial<NewInstance> = {}) => ({
  ...makeInstanceSpec(n, {
    kind: "vm",
    disk_template: "plain",
    disks: [{ uuid: "d-1", name: null, size }],
    ...more,
  }),
  nics: [],
});
const host = (volumes?: number) =>
  makeHostView({
    systems: [{ name: "web", kind: "vm" }],
    room: 1,
    ...(volumes !== undefined && { volumes }),
  });

test("volumes round up to whole extents and count against the volume group, not the filesystem", () => {
  const log = withHosts(2);
  log.must({ type: "instance.create", ...spec(1, 57), host: "peer-2" });
  const known = log.state.instances.get("i-1") as Instance;
  expect(known.disks).toMatchObject([{ size: 60 }]);
  const clusterView = clusterViewOf(log, [host(), host(100)]);
  expect(createInstance(clusterView, spec(2, 40), { ignorePolicy: true }).host?.peer).toBe("peer-2");
  expect(JSON.stringify(createInstance(clusterView, spec(2, 41), { ignorePolicy: true }).steps)).toMatch(
    /has no volume group.*does not have enough free space in its volume group/,
  );
  expect(growDisk(clusterView, known, 0, 100).steps[0]?.do).not.toBe("fail");
  expect(JSON.stringify(growDisk(clusterView, known, 0, 101).steps)).toContain("has only 40 MiB free");
});

test.each<[Partial<NewInstance>, string]>([
  [{ kind: "container" }, "plain is for virtual machines"],
  [{ disk_format: "qcow2" }, "qcow2 is for file and sharedfile"],
  [{ kind: "process", disk_template: "file", disk_format: "qcow2" }, "qcow2 is for virtual machines"],
])("the registry refuses %j", (more, why) => {
  const { result } = withHosts(1).apply({
    type: "instance.create",
    ...spec(1, 4, more),
    host: "peer-1",
  });
  expect(JSON.stringify(result)).toContain(why);
});
