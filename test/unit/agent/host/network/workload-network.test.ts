import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { RootAccess } from "#agent/host/network/root-access.ts";
import { tunnelKeysOf } from "#agent/host/network/tunnel-key.ts";
import { WorkloadNetwork } from "#agent/host/network/workload-network.ts";
import { hasNetworkTools } from "#agent/host/programs/network-tools.ts";
import { HostDelay } from "#agent/lib/host-delay.ts";
import { NO_TUNNEL, type NetworkPlan } from "#agent/ports/privileged.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { RegistryLog } from "#test/support/registry-log.ts";

let directory: string;
let clock: FakeClock;
let plans: (NetworkPlan | null)[];
let apply: RootAccess["apply"];

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-network-"));
  clock = new FakeClock();
  plans = [];
  apply = async (to) => (plans.push(to?.plan ?? null), NO_TUNNEL);
});
afterEach(() => rm(directory, { recursive: true }));

const NOTHING = { [Symbol.dispose]: () => {} };
const INSTANCES = { reports: () => ({ instances: [] }) as unknown as HostInstances, onChange: () => NOTHING };

function open(log: RegistryLog, networks: readonly string[] = []): WorkloadNetwork {
  const submit = async (command: Parameters<RegistryLog["apply"]>[0]) => ({
    result: log.apply(command).result,
  });
  return new WorkloadNetwork(
    {
      self: "peer-1",
      registry: {
        state: log.state,
        status: () => ({ ageMs: log.state.members.size === 0 ? null : 0 }) as RegistryStatus,
        watch: () => NOTHING,
        submit: submit as unknown as Registry["submit"],
      },
      membership: new FakeMembership("peer-1"),
      inventory: { current: makeFacts },
      root: { tag: "", apply: (to) => apply(to) },
      keys: tunnelKeysOf(Buffer.alloc(32)),
      proxyAddress: () => "10.0.0.1",
      clock,
      log: new RecordingLog(),
    },
    {
      networks,
      range: "10.208.0.0/12",
      hasDirectDatabases: false,
      hasPrivateProxyPorts: true,
      agentPorts: [],
      discoveryPorts: [],
      tunnelPort: 9445,
      file: join(directory, "network.json"),
    },
  );
}

function withContainer(): readonly [RegistryLog, Instance] {
  const log = withHosts(2);
  const spec = makeInstanceSpec(1, { kind: "container", container_port: 80 });
  const instance = { ...spec, host: "peer-1", next: null, former: null } as unknown as Instance;
  log.state.instances.set(instance.uuid, instance);
  return [log, instance];
}

test("the tunnel's public key is the one that WireGuard derives", () => {
  expect(tunnelKeysOf(Buffer.alloc(32))).toEqual({
    privateKey: "yXm/tO2VHc0JvTEGfTZmlA8sMW47hgovsba77VUVkZw=",
    publicKey: "EHJREaYOqKRzeb4KGCa2PPfDsv/T4RgPikQJzhqskTM=",
  });
});

// Without nft and ip, the agent plans nothing.
describe.skipIf(!hasNetworkTools())("a host's network", () => {
  test("is in force before workloads start, is recorded, and is applied again only when it differs", async () => {
    const log = withHosts(2);
    await using network = open(log, ["10.8.0.0/24"]);
    await network.start(INSTANCES, { isMember: true });
    expect(plans).toMatchObject([{ admitted: ["10.8.0.0/24"], subnet: "10.208.16.0/22" }]);
    await expect.poll(() => log.state.members.get("peer-1")?.network?.subnet).toBe("10.208.16.0/22");
    await network.admit(withContainer()[1]);
    {
      using _open = network.expose(15_000);
      await expect.poll(() => plans.at(-1)?.privatePorts[0]?.[0]).toBe(15_001);
    }
    await expect.poll(() => plans).toHaveLength(3);
    expect(plans[2]).toEqual(plans[0]);
  });

  test("returns after a boot before the registry is known, with its containers", async () => {
    const [log, instance] = withContainer();
    {
      await using former = open(log);
      await former.start(INSTANCES, { isMember: true });
      const { address, port } = await former.attach(instance, { port: 15_000 });
      expect(port).toBe(80);
      expect(plans.at(-1)?.containers).toMatchObject([
        { address, ports: [{ port: 15_000, to: 80, isPrivate: true }] },
      ]);
    }
    await using network = open(new RegistryLog());
    await network.start(INSTANCES, { isMember: true });
    expect(plans).toHaveLength(3);
    expect(plans[2]).toEqual(plans[1]);
  });

  test("leaves a published UDP port to the program that has it, and says so", async () => {
    const [log, instance] = withContainer();
    await using socket = createSocket("udp4").bind(0, "127.0.0.1");
    await once(socket, "listening");
    const taken = `${socket.address().port}/udp`;
    log.state.instances.set(instance.uuid, { ...instance, publish: [taken, "1/udp"] });
    await using network = open(log);
    await network.start(INSTANCES, { isMember: true });
    expect(plans.at(-1)?.published).toMatchObject([{ port: 1 }]);
    expect(network.issues[0]?.why).toBe(
      `another program listens at port ${taken}, which ${instance.name} publishes`,
    );
  });

  test("lets a VM reach another host's port only while it sends its disks there", async () => {
    const [log, instance] = withContainer();
    log.state.instances.set(instance.uuid, { ...instance, kind: "vm" });
    await using network = open(log);
    await network.start(INSTANCES, { isMember: true });
    {
      const permit = { uuid: instance.uuid, host: "10.0.0.2", port: 15_007 };
      using _permit = await network.permit(permit);
      expect(plans.at(-1)?.permits).toEqual([permit]);
    }
    await expect.poll(() => plans.at(-1)?.permits).toEqual([]);
  });

  test("is removed from a host that has left", async () => {
    {
      await using former = open(withHosts(2));
      await former.start(INSTANCES, { isMember: true });
    }
    await using network = open(new RegistryLog());
    await network.start(INSTANCES, { isMember: false });
    await expect.poll(() => plans.at(-1)).toBeNull();
  });

  test("delays the start only for a while if the helper hangs", async () => {
    apply = () => new Promise(() => {});
    await using network = open(withHosts(2));
    let isStarted = false;
    void network.start(INSTANCES, { isMember: true }).then(() => (isStarted = true));
    await expect.poll(async () => (await clock.advance(1000), isStarted)).toBe(true);
  });

  test("starts containers although the tunnel fails, and is an issue until that works", async () => {
    const [working, [log, instance]] = [apply, withContainer()];
    apply = async () => ({ implementation: "", fault: "this kernel has no WireGuard" });
    await using network = open(log);
    const reasons = () => network.issues.flatMap(({ kind, why }) => (kind === "firewall_failed" ? why : []));
    await network.start(INSTANCES, { isMember: true });
    await network.attach(instance, { port: 15_000 });
    expect(reasons()).toEqual(["this kernel has no WireGuard"]);
    apply = working;
    await expect.poll(async () => (await clock.advance(5000), reasons())).toEqual([]);
  });

  test("starts no container without its rules, and is an issue until a retry succeeds", async () => {
    const [working, [log, instance]] = [apply, withContainer()];
    apply = () => Promise.reject(new Error("nft refused the rules\nat line 1"));
    await using network = open(log);
    const failures = () => network.issues.filter(({ kind }) => kind === "firewall_failed");
    await network.start(INSTANCES, { isMember: true });
    await expect(network.attach(instance, { port: 15_000 })).rejects.toEqual(
      new HostDelay("nft refused the rules"),
    );
    expect(failures()).toEqual([{ kind: "firewall_failed", of: "", why: "nft refused the rules" }]);
    apply = working;
    await expect.poll(async () => (await clock.advance(5000), failures())).toEqual([]);
  });
});
