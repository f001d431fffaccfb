import { expect, test } from "vitest";

import { entriesBeingRestored, restoreRetained } from "#shared/instances/retained-file-plans.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { RetainedDisk } from "#shared/model/retained-files.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

const DISKS = [
  { uuid: "root", name: null, size: 10 },
  { uuid: "logs", name: "logs", size: 10 },
  { uuid: "data", name: null, size: 10, mount: "/data" },
];

function plan(
  disks: readonly Partial<RetainedDisk>[],
  only?: string,
  kind: "container" | "vm" = "container",
) {
  const log = withHosts(1);
  const spec = makeInstanceSpec(1, { kind: "container", disks: DISKS, disk_template: "file" });
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  const files = {
    id: "old.7",
    entry: "old.7",
    instance: "old",
    kind,
    at: 0,
    disks: disks.map((disk, i) => ({ uuid: `old-${i}`, size: 10, ...disk })),
    hasHome: true,
    peer: "peer-1",
  };
  const instance = log.state.instances.get(spec.uuid) ?? expect.unreachable();
  const { steps } = restoreRetained(clusterViewOf(log, [makeHostView()]), instance, files, only);
  const [first] = steps;
  const outcome = first?.do === "hosts" ? first.tasks[0]?.params : first?.do === "fail" && first.error.facts;
  return { log, steps, outcome };
}

test.each([
  ["position", [{ position: 0 }, { position: 1 }], ["root", "logs"]],
  ["name", [{ position: 0, name: "logs" }], ["logs"]],
  ["position after a new name", [{ position: 1, name: "journal" }], ["logs"]],
  ["mount path", [{ position: 0, mount: "/data" }], ["data"]],
])("retained disks are matched by %s", (_, disks, targets) => {
  expect(plan(disks).outcome).toMatchObject({ disks: targets.map((to) => ({ to })), replacesHome: true });
});

test.each([
  ["0", "root"],
  ["logs", "logs"],
  ["/data", "data"],
])("--disk %s replaces only that disk", (only, to) => {
  expect(plan([{ position: 0 }], only).outcome).toMatchObject({ disks: [{ to }], replacesHome: false });
});

test.each([
  [[{}], undefined, "name the one that it replaces with --disk"],
  [[{}], "3", "it has no disk 3"],
  [[{}, {}], "0", "--disk needs exactly one retained disk"],
  [[{ position: 0, size: 11 }], undefined, "grow it to at least 11 MiB"],
  [[{ position: 2 }], undefined, "it has no disk 2"],
  [[{ position: 2, mount: "/var" }], undefined, "it has no disk /var"],
  [[{ position: 0, name: "logs" }, { position: 1 }], undefined, "it has no disk 1"],
])("%j with --disk %s is refused", (disks, only, reason) => {
  expect(plan(disks, only).outcome).toMatchObject({ reason: expect.stringContaining(reason) });
});

test("another kind of instance is refused", () => {
  expect(plan([], undefined, "vm").outcome).toMatchObject({
    reason: expect.stringContaining("old was a vm"),
  });
});

test("files are in use while a job copies them", () => {
  const { log, steps } = plan([{ position: 0 }]);
  expect(entriesBeingRestored(log.state)).toEqual(new Set());
  log.must(jobCommand({ ops: [{ name: "X", params: {}, steps }] }, { name: "admin" }));
  expect(entriesBeingRestored(log.state)).toEqual(new Set(["old.7"]));
});
