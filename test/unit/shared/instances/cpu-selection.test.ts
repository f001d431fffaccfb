import { expect, test } from "vitest";

import { moveInstance } from "#shared/instances/move-plans.ts";
import { placeNewInstances, type NewInstance } from "#shared/instances/operation-plans.ts";
import { CPU_MODELS, cpuModelsFor, EMULATED_CPU_MODELS } from "#shared/model/cpu-models.ts";
import { hvparamsInEffect, parametersOf } from "#shared/model/hypervisor-parameters.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

type Hosts = Parameters<typeof clusterViewOf>[1];

const like = (model: string) =>
  makeHostView({
    systems: [{ name: "web", kind: "vm" }],
    cpu: { models: cpuModelsFor(CPU_MODELS.get(model) ?? []) },
  });
const EMULATING = makeHostView({
  systems: [{ name: "web", kind: "vm", emulated: true }],
  cpu: { models: EMULATED_CPU_MODELS, emulated: true },
});
const [ICE_LAKE, HASWELL] = ["Icelake-Server-noTSX", "Haswell-noTSX-IBRS"];

function create(hosts: Hosts, log = withHosts(hosts.length), more: Partial<NewInstance> = {}): Instance {
  const spec = makeInstanceSpec(1, { kind: "vm", ...more });
  const [found] = placeNewInstances(clusterViewOf(log, hosts), [spec], { among: new Set(["peer-1"]) });
  if (found === undefined || found.host === null) throw new Error(found?.reasons.join());
  log.must(found.create);
  return log.state.instances.get(spec.uuid) as Instance;
}
const modelOf = (vm: Instance): string => parametersOf(hvparamsInEffect(vm)).cpu_type;

test.each<[string, Hosts, string]>([
  ["equal hosts", [like(ICE_LAKE), like(ICE_LAKE)], ICE_LAKE],
  ["an older host", [like(ICE_LAKE), like(HASWELL)], HASWELL],
  ["an older host that is down", [like(ICE_LAKE), { ...like(HASWELL), liveness: "dead" }], HASWELL],
  ["two generations of AMD", [like("EPYC-Milan"), like("EPYC-IBPB")], "EPYC-IBPB"],
  ["AMD and Intel", [like("EPYC-Rome"), like(ICE_LAKE)], "SandyBridge"],
  ["a host without KVM, and one without VMs", [like(ICE_LAKE), EMULATING, makeHostView()], ICE_LAKE],
  ["only emulation", [EMULATING, like(ICE_LAKE)], "Westmere"],
])("a new VM in a group with %s gets the best shared CPU model", (_name, hosts, model) => {
  expect(modelOf(create(hosts))).toBe(model);
});

test("the owner's choice wins", () => {
  const hosts = [like(ICE_LAKE)];
  expect(modelOf(create(hosts, undefined, { hvparams: { cpu_type: "host" } }))).toBe("host");
  expect(modelOf(create(hosts, undefined, { hvparams: { kvm_flag: "disabled" } }))).toBe("Nehalem");
});

test("a VM does not move to a host that joined later without its CPU model, unless its owner sets one", () => {
  const log = withHosts(2);
  const vm = create([like(ICE_LAKE)], log);
  const view = clusterViewOf(log, [like(ICE_LAKE), like(HASWELL)]);
  expect(JSON.stringify(moveInstance(view, vm).steps)).toContain(`does not have the CPU model ${ICE_LAKE}`);
  expect(moveInstance(view, { ...vm, hvparams: { cpu_type: HASWELL } }).host?.peer).toBe("peer-2");
});
