import { describe, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { portFieldsOf } from "#shared/databases/plans/port-allocation.ts";
import { privateAddressesOf, privatePortsOf } from "#shared/databases/proxy/private-ports.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { exportManifest, planManifest } from "#shared/manifest/manifest.ts";
import { hasEmptyPassword, inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

test.each([
  [["0.0.0.0", "::"], "10.0.0.1", ["10.0.0.1", "127.0.0.1", "::1"]],
  [["0.0.0.0", "::"], "fd00::1", ["fd00::1", "127.0.0.1", "::1"]],
  [["203.0.113.1", "10.0.0.1", "127.0.0.1"], "10.0.0.1", ["10.0.0.1", "127.0.0.1"]],
  [["127.0.0.2"], "127.0.0.2", ["127.0.0.2"]],
  [["127.0.0.1"], "10.0.0.1", ["127.0.0.1"]],
])("of %j, a private port at %s listens on %j", (listen, address, expected) => {
  expect(privateAddressesOf(listen, address)).toEqual(expected);
});

test.each([
  [null, { port: null, private_port: true }],
  [10_000, { port: 10_000 }],
])("a new database with the port %s has %j", (port, fields) => {
  expect(portFieldsOf(port)).toEqual(fields);
});

test.each(["default", "a", "ab", 'é"'])("an empty password of %s is recognized without the key", (name) => {
  const key = LoginKey.generate();
  for (const password of ["", "x", ":", "xy", "xyz"]) {
    const login = `${name}:${password}`;
    const encrypted = { name, sealed: key.encrypt(login, { node: "a", field: "user" }) };
    expect([login, encrypted].map(hasEmptyPassword)).toEqual([password === "", password === ""]);
  }
});

describe("the published ports of a database", () => {
  const set = { port: 12_000, read_port: 12_001, copies: 1 };

  test("are private whenever it has no password", () => {
    const log = withReplicaSet(["a"], { engine: "redis", set, nodeOf: () => ({ user: "default:" }) });
    const found = [privatePortsOf(log.state)];
    for (const user of ["default:x", "default:"]) {
      log.must({ type: "node.update", uuid: "a", user });
      log.must({ type: "config.apply" });
      found.push(privatePortsOf(log.state));
    }
    expect(found).toEqual([[12_000, 12_001], [], [12_000, 12_001]]);
  });

  test("are private without a login, unless the replica set was assembled by hand", () => {
    const found = [set, { port: 12_000 }].map((one) =>
      privatePortsOf(withReplicaSet(["a"], { set: one }).state),
    );
    expect(found).toEqual([[12_000, 12_001], []]);
  });
});

describe("a private port", () => {
  function fixture() {
    const set = { name: "shop", port: 10_000, copies: 1, private_port: true };
    const log = withReplicaSet(["a"], { engine: "redis", set, nodeOf: () => ({ user: "shop:secret" }) });
    const { liveness, report } = makeHostView();
    const host = { liveness, report: report && { ...report, engines: ["redis"] } };
    const clusterView = clusterViewOf(log, [host, host, host]);
    const plan = (databases: NonNullable<Manifest["databases"]>) =>
      runToCompletion(
        planManifest(
          { clusterView, at: 0 as EpochMs, random: new Prng(0) },
          { databases },
          {
            by: "admin",
            prunes: false,
            newUuid: () => crypto.randomUUID(),
            cipher: NO_CIPHER,
            openLogins: inClearText,
            parseSetting: () => expect.unreachable(),
            reports: { statusOf: () => undefined, isInGrace: () => false },
          },
        ),
      );
    return { log, clusterView, plan };
  }

  test.each([
    [{ port: 10_000, promise: "safe" }, [10_000]],
    [{ port: 10_001 }, []],
    [{ private_port: false }, []],
  ] as const)("after the update %j, the private ports are %j", (fields, ports) => {
    const { log } = fixture();
    log.must({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }], ...fields });
    log.must({ type: "config.apply" });
    expect(privatePortsOf(log.state)).toEqual(ports);
  });

  test("is not exported, so that the export changes nothing, and publishes nothing elsewhere", () => {
    const { clusterView, plan } = fixture();
    const options = { showsSecrets: true, cipher: NO_CIPHER, openLogins: inClearText };
    const { shop = {} } = (exportManifest(clusterView, options).manifest as Manifest).databases ?? {};
    expect(shop).toMatchObject({ replicas: 1 });
    expect(plan({ shop }).changes).toEqual([]);
    expect(JSON.stringify(plan({ copy: shop }))).toContain('"private_port":true');
  });

  test("is published by a manifest that names it", () => {
    expect(fixture().plan({ shop: { port: 10_000 } }).changes).toMatchObject([
      { action: "change", fields: [{ field: "port", to: 10_000 }] },
    ]);
  });
});
