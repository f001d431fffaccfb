import { expect, test } from "vitest";

import { PREPARE_IMAGE_TASK, splitPreparation } from "#shared/instances/image-preparation.ts";
import { moveInstance } from "#shared/instances/move-plans.ts";
import type { ImageDefinition } from "#shared/model/images.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

const file = { name: "app", checksum: "a".repeat(64) };
const image = "app+1";

test.each<[string, ImageDefinition, object | undefined]>([
  ["a program's files", { kind: "process", command: ["app"], file }, { image }],
  ["nothing for a program without files", { kind: "process", command: ["app"] }, undefined],
  ["a container's image", { kind: "container", file }, { image }],
  ["a VM's kernel", { kind: "vm", file, kernel: file }, { image, isInstalled: true }],
  ["nothing for a VM that boots from its disk", { kind: "vm", file }, undefined],
])("before a move stops an instance, its target prepares %s", (_what, definition, params) => {
  const { kind } = definition;
  const log = withHosts(2);
  log.must({ type: "image.add", name: "app", version: 1, definition });
  const spec = makeInstanceSpec(1, { kind, system: image });
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  const host = makeHostView({ systems: [{ name: image, kind }], forwardsPorts: true });

  const plan = moveInstance(clusterViewOf(log, [host, host]), log.state.instances.get(spec.uuid) as Instance);
  const { preparation, move } = splitPreparation(plan.steps);
  expect(plan.host?.peer).toBe("peer-2");
  expect(preparation.at(-1)).toEqual(
    params && expect.objectContaining({ work: PREPARE_IMAGE_TASK, tasks: [{ peer: "peer-2", params }] }),
  );
  expect(JSON.stringify(move)).toContain("instance.release");
});
