import { expect, test } from "vitest";

import { templateOf } from "#shared/scaling-groups/profile-instance-template.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";

const NOVA = "os.nova.server-1.0";
const DOCKER = "container.dockerinc.docker-1.0";

test.each([
  ["vm", NOVA, { flavor: "m1.small" }, [20_480]],
  ["vm", NOVA, { flavor: "2x512" }, [10_240]],
  ["container", DOCKER, {}, [10_240]],
  ["process", NOVA, { flavor: "m1.small" }, []],
  ["process", DOCKER, {}, []],
] as const)("a %s of a profile %s %j has the disks %j", (kind, type, more, disks) => {
  const clusterView = clusterViewOf(withHosts(1), [makeHostView({ systems: [{ name: "web", kind }] })]);
  const made = templateOf(clusterView, { type, spec: { properties: { image: "web", ...more } } });
  expect(made).toMatchObject({ kind, disks, disk_template: disks.length > 0 ? "file" : "diskless" });
  expect(made).not.toHaveProperty("rootDisk");
});
