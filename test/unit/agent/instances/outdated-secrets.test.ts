import { beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import { EnvironmentResolver } from "#agent/instances/environment-resolver.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import { provisioningOf } from "#agent/instances/provisioning.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { updateRecordVersions, versionOf } from "#shared/registry/record-versions.ts";
import { recordSet } from "#shared/registry/reducers/result-types.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";
import { GRANTED_LEASES } from "#test/support/fakes/granted-leases.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { forAllKinds, makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

// Tests which secrets and passwords a host reports as outdated. A ciphertext here is the key's name and the value.

const [uuid, self] = ["i-1", "peer-1"];
const ENV = {
  A: { secret: "key" },
  B: { secret_file: "key" },
  C: { secret: "other" },
  D: { database: "shop" },
};

let log: RegistryLog;
let runs: FakeRuns;
let hasKey: boolean;
const readBarrier = vi.fn<() => Promise<number>>();

const encrypted = (value: string, key = "k1"): string => `${key}.${Buffer.from(value).toString("hex")}`;
const setSecret = (name: string, value: string, key?: string) =>
  log.must({ type: "secret.set", name, ciphertext: encrypted(value, key) });

function setPassword(password: string): void {
  log.state.index += 1;
  log.state.nodes.set("n", { uuid: "n", user: `shop:${password}` } as unknown as RegisteredNode);
  updateRecordVersions(log.state, [recordSet("nodes", "n"), recordSet("replicaSets", "s")]);
}

beforeEach(() => {
  [log, runs, hasKey] = [withHosts(1), new Map(), true];
  readBarrier.mockImplementation(async () => log.state.index);
  log.must({ type: "member.update", peer: self, engines: [{ uuid: "n", name: "shop", engine: "redis" }] });
  for (const name of ["key", "other"]) setSecret(name, "first");
  const spec = makeInstanceSpec(1, { kind: "fake", wanted: "down" });
  log.must({ type: "instance.create", ...spec, env: ENV, nics: [], host: self });
  const set = { uuid: "s", name: "shop", port: 6379, nodes: [{ uuid: "n" }] };
  log.state.replicaSets.set("s", set as unknown as ReplicaSet);
  setPassword("first");
  log.must({ type: "instance.start", uuid });
});

/** Starts an agent on the host. Returns a function that reconciles the instance and returns what is outdated. */
function startAgent() {
  const registry = { state: log.state, readBarrier, submit: () => expect.unreachable() };
  const environment = new EnvironmentResolver({
    registry,
    secrets: { open: (text) => (hasKey ? Buffer.from(text.slice(3), "hex").toString("base64") : null) },
    openLogins: (node) => node as never,
    proxyAddress: () => "10.0.0.1",
    ownAddress: () => "10.0.0.1",
    clock: new SystemClock(),
  });
  const provisioning = provisioningOf(
    { registry, environment, cipher: TEST_CIPHER },
    {
      systems: [],
      registryImages: [],
      exposureOf: async () => null,
      drivers: {
        process: {
          async recordDelivery(_, delivery) {
            const status = runs.get(uuid);
            if (status?.state === "up") runs.set(uuid, { ...status, delivery });
          },
        },
      },
    },
  );
  const reconciler = new InstanceReconciler(
    {
      registry,
      self,
      provisioning,
      clock: new SystemClock(),
      log: new RecordingLog(),
      drivers: forAllKinds(new FakeDriver(runs)),
      leases: GRANTED_LEASES,
      ...DISKLESS_STUBS,
      onChange: () => undefined,
      onGone: () => undefined,
    },
    uuid,
  );
  onTestFinished(() => reconciler[Symbol.asyncDispose]());
  reconciler.start();
  return async () => {
    expect(await reconciler.settled(new AbortController().signal)).toBe("up");
    return reconciler.report?.outdated;
  };
}

describe("an instance with a record of its values", () => {
  let outdated: ReturnType<typeof startAgent>;
  beforeEach(async () => {
    outdated = startAgent();
    await outdated();
  });

  test("is reported with the names of the replaced ones, until they are set back", async () => {
    setSecret("key", "second");
    expect(await outdated()).toEqual({ secrets: ["key"], databases: [] });
    setPassword("second");
    expect(await startAgent()()).toEqual({ secrets: ["key"], databases: ["shop"] });
    setSecret("key", "first");
    setPassword("first");
    expect(await outdated()).toBeUndefined();
  });

  test("is not reported if only the encryption key changes", async () => {
    const as_of = versionOf(log.state, "secrets", "key");
    log.must({ type: "secret.reencrypt", name: "key", ciphertext: encrypted("first", "k2"), as_of });
    setSecret("other", "first", "k2");
    expect(await outdated()).toBeUndefined();
  });

  test("is not reported once its host has started it again by itself", async () => {
    setSecret("key", "second");
    expect(await outdated()).toBeDefined();
    runs.clear();
    expect([await outdated(), await outdated()]).toEqual([undefined, undefined]);
  });

  test("is not reported by a host that lacks the key, or whose registry is older than the process", async () => {
    setSecret("key", "second");
    hasKey = false;
    expect(await outdated()).toBeUndefined();
    hasKey = true;
    log.state.index -= 2;
    expect(await outdated()).toBeUndefined();
  });

  test("has other digests for the same values at each start", async () => {
    const digests = (): string[] => JSON.stringify(runs.get(uuid)).match(/(?<="digest":")\w+/g) ?? [];
    const before = digests();
    runs.clear();
    await outdated();
    expect([before.length, digests().filter((one) => before.includes(one))]).toEqual([3, []]);
  });
});

describe("an instance that 0.4.0 started", () => {
  beforeEach(() => {
    runs.set(uuid, { state: "up", run: log.state.index, memory: 128, vcpus: 1 });
  });

  test("is reported for a value that is replaced after the upgrade, also by the next agent", async () => {
    expect(await startAgent()()).toBeUndefined();
    setSecret("key", "second");
    setPassword("second");
    expect(await startAgent()()).toEqual({ secrets: ["key"], databases: ["shop"] });
  });

  test("is never reported for a value that was replaced before, since it may have either", async () => {
    readBarrier.mockResolvedValueOnce(0).mockImplementationOnce(async () => {
      setSecret("key", "second");
      setPassword("second");
      return log.state.index;
    });
    const outdated = startAgent();
    expect([await outdated(), await outdated()]).toEqual([undefined, undefined]);
    for (const name of ["key", "other"]) setSecret(name, "third");
    setPassword("third");
    expect(await outdated()).toEqual({ secrets: ["other"], databases: [] });
  });

  test("keeps running if the quorum is lost after its adoption, and gets its record later", async () => {
    readBarrier.mockResolvedValueOnce(0).mockRejectedValue(new Error("no quorum"));
    const outdated = startAgent();
    await outdated();
    expect(runs.get(uuid)).not.toHaveProperty("delivery");
    readBarrier.mockResolvedValue(0);
    await outdated();
    expect(runs.get(uuid)).toHaveProperty("delivery");
  });
});
