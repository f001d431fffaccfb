import { expect, test } from "vitest";

import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { REMOVED_IMAGE_VERSIONS_MAX } from "#shared/registry/limits.ts";
import { nextImageVersion } from "#shared/registry/queries/images.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { kindOf } from "#test/support/registry-log.ts";

function add(name: string, version: number, program = "/bin/true"): CommandOf<"image.add"> {
  return { type: "image.add", name, version, definition: { kind: "process", command: [program] } };
}

test("a removed number is refused for other contents", () => {
  const log = withReplicaSet(["a"]);
  log.must(add("app", 1));
  log.must({ type: "image.remove", ids: ["app+1"] });
  expect(kindOf(log.apply(add("app", 1, "/bin/false")))).toBe("change_refused");
});

test("the many releases of one image do not displace the highest number of another", () => {
  const log = withReplicaSet(["a"]);
  const { state } = log;
  log.must(add("rare", 7));
  log.must({ type: "image.remove", ids: ["rare+7"] });
  for (let version = 1; version <= REMOVED_IMAGE_VERSIONS_MAX; version += 1) log.must(add("busy", version));
  log.must({ type: "image.remove", ids: [...state.images.keys()] });
  expect(state.removedImages.size).toBe(REMOVED_IMAGE_VERSIONS_MAX);
  const next = ["rare", "busy"].map((name) => nextImageVersion(state, name, { kind: "vm" }));
  expect(next).toEqual([8, REMOVED_IMAGE_VERSIONS_MAX + 1]);
  expect(decodeState(encodeState(state))).toEqual(state);
});
