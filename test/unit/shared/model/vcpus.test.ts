import { expect, test } from "vitest";

import type { Manifest } from "#shared/contract/manifest.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { ApplyOptions } from "#shared/manifest/draft.ts";
import { planManifest } from "#shared/manifest/manifest.ts";
import { cpuLimitOf, wholeVcpusOf } from "#shared/model/vcpus.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

/** One host with two cores, and so eight vCPUs. */
function cluster(): ClusterView {
  const host = makeHostView(
    {
      systems: [
        { name: "web", kind: "process" },
        { name: "os", kind: "vm" },
      ],
    },
    { memory: 65_536 },
  );
  Object.assign(host.report?.facts.static.cpu ?? {}, { cores: 2 });
  return clusterViewOf(withHosts(1), [host]);
}

function plan(clusterView: ClusterView, manifest: Manifest) {
  const options = {
    by: "admin",
    prunes: false,
    newUuid: (): string => crypto.randomUUID(),
    cipher: NO_CIPHER,
  } as ApplyOptions;
  return runToCompletion(
    planManifest({ clusterView, at: epochMs(1), random: new Prng(0) }, manifest, options),
  );
}

const reservedIn = ({ state }: ReturnType<typeof plan>) =>
  [...state.instances.values()].map(({ vcpus }) => vcpus);

const FORMS = Object.entries({
  instances: (count: number, spec: object): Manifest => ({
    instances: Object.fromEntries(
      Array.from({ length: count }, (_, n) => [`one${n}`, { image: "web", ...spec }]),
    ),
  }),
  "a scaling group": (size: number, spec: object): Manifest => ({
    scaling_groups: { web: { image: "web", size, ...spec } },
  }),
});

test.each(FORMS)("%s: programs reserve only what they ask for, and a refusal names the remedy", (_, form) => {
  expect(reservedIn(plan(cluster(), form(40, {})))).toEqual(Array.from({ length: 40 }, () => 0));
  expect(reservedIn(plan(cluster(), form(40, { vcpus: 0.2 })))).toHaveLength(40);
  expect(() => plan(cluster(), form(41, { vcpus: 0.2 }))).toThrow(/enough CPUs.*--vcpus.*vcpu-ratio/);
  expect(
    reservedIn(
      plan(cluster(), { cluster: { instance_policy: { "vcpu-ratio": 5 } }, ...form(41, { vcpus: 0.2 }) }),
    ),
  ).toHaveLength(41);
});

test.each(FORMS)("%s: a VM reserves whole vCPUs", (_, form) => {
  const vm = { image: "os", disks: ["1G"] };
  expect(reservedIn(plan(cluster(), form(1, vm)))).toEqual([1]);
  expect(() => plan(cluster(), form(1, { ...vm, vcpus: 1.5 }))).toThrow(/vcpus.*whole number/);
});

test.each([
  [0, 1, 1],
  [0.001, 0.01, 1],
  [0.25, 0.25, 1],
  [2.5, 2.5, 3],
])("vcpus %d is a limit of %d, or %d whole", (vcpus, limit, whole) => {
  expect([cpuLimitOf({ vcpus }), wholeVcpusOf({ vcpus })]).toEqual([limit, whole]);
});
