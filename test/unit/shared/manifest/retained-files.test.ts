import { expect, test } from "vitest";

import type { Manifest } from "#shared/contract/manifest.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { planManifest } from "#shared/manifest/manifest.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

// What a plan says about the disks that it removes. test/e2e/instances/retained-files.test.ts runs its commands.

const APP = { image: "web", memory: "128M", disks: ["1G"] };
const KEPT = "The previous files stay on the host for a day, if there is free space.";

function plan(clusterView: ClusterView, manifest: Manifest) {
  const { view, losses, notes, stages } = runToCompletion(
    planManifest({ clusterView, at: 0 as EpochMs, random: new Prng(0) }, manifest, {
      by: "admin",
      prunes: true,
      newUuid: () => crypto.randomUUID(),
      cipher: NO_CIPHER,
      openLogins: () => expect.unreachable(),
      parseSetting: () => expect.unreachable(),
      reports: { statusOf: () => undefined, isInGrace: () => false },
    }),
  );
  return { view, notes, stages, losses: [...losses.values()].filter(({ of }) => of === "data") };
}

function clusterWith(manifest: Manifest): ClusterView {
  return plan(clusterViewOf(withHosts(1), [makeHostView()]), manifest).view;
}

const instanceOf = ({ registry }: ClusterView, name: string) =>
  instanceNamed(registry, name) ?? expect.unreachable();

test("a renamed instance's disk needs force and is retained, and the plan names the way back", () => {
  const view = clusterWith({ instances: { ledger: APP } });
  const { uuid, installed } = instanceOf(view, "ledger");
  const { losses, notes } = plan(view, { instances: { books: APP } });
  expect(losses).toMatchObject([{ needs_force: true, text: expect.stringContaining(KEPT) }]);
  expect(losses[0]?.text).toContain(`\`muster instances restore ledger --retained ${uuid}.${installed}\``);
  expect(notes).toEqual([expect.stringContaining(`restore books --retained ${uuid}.${installed}\``)]);
});

test.each([
  ["pruned", {}],
  ["shrunk", { web: { ...APP, size: 1 } }],
] as const)("the disks of a %s scaling group are retained", (_, scaling_groups) => {
  const current = plan(clusterWith({ scaling_groups: { web: { ...APP, size: 2 } } }), { scaling_groups });
  expect(current.losses[0]?.text).toMatch(
    /^Instance web-\d is deleted .* for a day.* restore NAME --retained /,
  );
  expect(String(current.losses[0]?.identity)).toBe(
    `Instance  is deleted with its disk (1.0 GiB). A final backup is kept. ${KEPT}`,
  );
  expect(current.notes).toEqual([]);
});

test("the plan promises no retained files for an LVM volume", () => {
  const view = clusterWith({ instances: { ledger: APP } });
  const ledger = instanceOf(view, "ledger");
  view.registry.instances.set(ledger.uuid, { ...ledger, kind: "vm", diskTemplate: "plain" });
  expect(plan(view, { instances: {} }).losses.map(({ text }) => text)).toEqual([
    "Instance ledger is deleted with its disk (1.0 GiB). A final backup is kept. The previous data is not kept on the host.",
  ]);
});

test("the plan warns of a host that is too full to retain a disk", () => {
  const { registry } = clusterWith({ instances: { ledger: APP } });
  const { liveness, report } = makeHostView();
  const { facts } = report ?? expect.unreachable();
  const storage = facts.live.storage.map((disk) => ({ ...disk, free: (disk.size ?? 0) / 11 }));
  const host = { liveness, report: { ...report, facts: { ...facts, live: { ...facts.live, storage } } } };
  expect(plan({ registry, membership: { view: () => host } }, { instances: {} }).notes).toEqual([
    expect.stringMatching(/^warning: too little space is free on tnt1.* erased at once$/),
  ]);
});
