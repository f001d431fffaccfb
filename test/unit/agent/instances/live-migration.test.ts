import { describe, expect, test, vi } from "vitest";

import { deliveryOf } from "#agent/instances/drivers/delivered-secrets.ts";
import { Migrations } from "#agent/instances/live-migration.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

const uuid = "i-1";
const MACHINE = {
  type: "pc",
  cpu: "max",
  accelerator: "tcg",
  memory: 128,
  vcpus: 1,
  localTime: false,
  disks: [],
  cards: [],
};

/** The host `self` during the second attempt to migrate from peer-1 to peer-2. */
function setUp(self = "peer-2") {
  const log = withHosts(3);
  log.must({ type: "instance.create", ...makeInstanceSpec(1, { kind: "vm" }), nics: [], host: "peer-1" });
  log.must({ type: "instance.migrate", uuid, to: "peer-2" });
  const old = log.state.index;
  log.must({ type: "instance.stays", uuid, migration: old });
  log.must({ type: "instance.migrate", uuid, to: "peer-2" });
  const current = log.state.index;
  const clock = new FakeClock();
  const registry = new LocalRegistry({ clock });
  registry.replace(log.state);

  const handlers = new Map<string, Parameters<Transport["onRequest"]>[1]>();
  const driverCalls: string[] = [];
  const record = (name: string) => vi.fn().mockImplementation(async () => void driverCalls.push(name));
  const acquireLock = vi.fn();
  const receive = record("receive");
  const migrations = new Migrations({
    registry,
    clock,
    uptimeMs: () => 0,
    provide: async () => {
      const delivery = deliveryOf([{ kind: "secret", name: "key", value: "current" }], current);
      return { environment: {}, params: {}, secretFiles: {}, needsIsolation: false, delivery };
    },
    transport: { self, request: vi.fn(), onRequest: (method, handler) => void handlers.set(method, handler) },
    driver: {
      machineOf: vi.fn(),
      send: vi.fn(),
      inspect: vi.fn(),
      kill: record("kill"),
      receive,
      waitForIncomingMigration: record("wait"),
    },
    storage: { prepareForMigration: vi.fn() },
    reconcilerOf: vi.fn().mockReturnValue({
      runExclusive: (work: () => unknown) => {
        acquireLock();
        return work();
      },
    }),
  });
  /** Resolves with "accepted" or with the error. */
  const request = async (method: string, from: string, index: number, more = {}) => {
    const body = { uuid, index, machine: MACHINE, key: "0".repeat(64), ...more };
    return handlers
      .get(method)?.(from, body, new AbortController().signal)
      .then(
        () => "accepted",
        (error: unknown) => error,
      );
  };
  return { migrations, registry, request, driverCalls, acquireLock, receive, old, current };
}

describe.each([
  ["instances.await", ["kill", "receive"], "peer-1"],
  ["instances.sent", ["wait"], "peer-2"],
])("%s", (method, calls, host) => {
  test("is accepted for the current migration", async () => {
    const { registry, request, driverCalls, current } = setUp();
    expect(await request(method, "peer-1", current)).toBe("accepted");
    expect([driverCalls, registry.state.instances.get(uuid)?.host]).toEqual([calls, host]);
  });

  test.each([
    ["for an earlier migration", "peer-1", "peer-2", "old"],
    ["from a host that is not the source", "peer-3", "peer-2", "current"],
    ["by a host that is not the destination", "peer-1", "peer-3", "current"],
  ] as const)("is refused %s, without touching the machine", async (_case, from, to, attempt) => {
    const { request, driverCalls, [attempt]: index } = setUp(to);
    expect(await request(method, from, index)).toMatchObject({ kind: "change_refused" });
    expect(driverCalls).toEqual([]);
  });
});

test("a migrated VM has the secrets that it booted with, not those of its new host", async () => {
  const { request, receive, current } = setUp();
  const delivery = deliveryOf([{ kind: "secret", name: "key", value: "former" }], 1);
  for (const more of [{ delivery }, {}]) await request("instances.await", "peer-1", current, more);
  expect(receive.mock.calls.map(([launch]) => launch)).toMatchObject([
    { delivery },
    { delivery: { digests: [] } },
  ]);
});

test("a request is refused if its migration ends while it waits for the instance's lock", async () => {
  const { registry, request, driverCalls, acquireLock, current } = setUp();
  acquireLock.mockImplementation(() =>
    registry.applyAsSnapshot({ type: "instance.stays", uuid, migration: current }),
  );
  expect(await request("instances.await", "peer-1", current)).toMatchObject({ kind: "change_refused" });
  expect(driverCalls).toEqual([]);
});
