import { expect, test } from "vitest";

import { allocate } from "#shared/instances/host-selection.ts";
import { pulledImageName } from "#shared/model/images.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

const file = { name: "shop:1", checksum: "a".repeat(64) };
const addition = (architecture: string) => {
  const definition = { kind: "container" as const, file, blobs: ["b".repeat(64)], architecture };
  return { type: "image.add", name: "shop", version: 1, definition } as const;
};

test.each([
  ["amd64", { host: { peer: "peer-1" } }],
  ["arm64", { reasons: [expect.stringContaining("is amd64, but the image is built for arm64")] }],
])("an image for %s is placed by its architecture", (architecture, result) => {
  const log = withHosts(1);
  log.must(addition(architecture));
  const view = clusterViewOf(log, [
    makeHostView({ registryImages: [{ kind: "container" }], forwardsPorts: true }),
  ]);
  const spec = makeInstanceSpec(1, { kind: "container", system: "shop+1" });
  expect(
    allocate(view, [{ ...spec, diskTemplate: "diskless", nics: [] }], { ignorePolicy: true }),
  ).toMatchObject([result]);
});

test.each([
  ["docker://nginx:1.27", "oci.nginx"],
  [`docker://example.com:5000/team/my_shop:1@sha256:${"a".repeat(64)}`, "oci.my-shop"],
  ["oci:../layout:1", "oci.layout"],
  ["oci:.", "oci.image"],
])("%s is stored as %s", (reference, name) => {
  expect(pulledImageName(reference)).toBe(name);
});
