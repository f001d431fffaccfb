import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempDisposable } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect, onTestFinished, test, vi } from "vitest";

import { CertificateController } from "#agent/acme/certificate-controller.ts";
import { childProcessAcmeClient } from "#agent/acme/child-client.ts";
import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import type { AcmeClient } from "#agent/ports/acme.ts";
import { epochMs } from "#shared/lib/time.ts";
import {
  acmeAccountOf,
  challengeThumbprintOf,
  storedCertificateOf,
} from "#shared/registry/queries/site-certificates.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { balancingHosts, setAcme, setSites } from "#test/support/instances/site-fixture.ts";
import { HAS_PEBBLE, HAS_RENEWAL_INFO, Pebble } from "#test/support/pebble.ts";

// The controller and the real client against Pebble. A small HTTP server stands in for the load balancers.

const LONG = { timeout: 45_000, interval: 50 };
const SHOP = "shop.example.com";
const HOUR = 3_600_000;
const REVOKED = { Status: "Revoked", Reason: 1 };
const serialOf = (pem: string) => new X509Certificate(pem).serialNumber;
const secrets = {
  encrypt: async (value: string) => Buffer.from(value).toString("base64url"),
  open: (ciphertext: string) => Buffer.from(ciphertext, "base64url").toString(),
};

async function setUp(lifetimeS = 3600) {
  const stack = new AsyncDisposableStack();
  onTestFinished(() => stack.disposeAsync());
  const registry = new LocalRegistry();
  registry.replace(withHosts(2).state);
  const { state } = registry;
  const server = stack.use(
    createServer(({ url = "" }, response) => {
      response
        .setHeader("connection", "close")
        .end(`${url.split("/").at(-1)}.${challengeThumbprintOf(state)}`);
    }),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { path: directory } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-acme-")));
  const validates = { address: "127.0.0.1", port: (server.address() as AddressInfo).port };
  const options = { caFile: "" };
  const useNewCa = async () => {
    const pebble = stack.use(await Pebble.start({ directory, address: "127.0.0.1", validates, lifetimeS }));
    options.caFile = pebble.caFile;
    const settings = { accept_terms: "on", directory: pebble.directoryUrl, email: "ops@example.com" };
    await registry.submit(setAcme(settings), { by: "admin" });
    return pebble;
  };
  const real = childProcessAcmeClient(options);
  const time = { aheadMs: 0 };
  /** Starts a leader's controller, and returns the function that deposes it. */
  const lead = (client: Partial<AcmeClient> = {}) => {
    const controller = new CertificateController({
      registry,
      secrets,
      client: { ...real, ...client },
      membership: balancingHosts(state),
      clock: { now: () => epochMs(Date.now() + time.aheadMs) },
      isLost: () => false,
      log: new RecordingLog(),
    });
    let nowMs = 0;
    const timer = setInterval(() => controller.run({ state, nowMs: (nowMs += 1000) }), 50);
    const depose = () => {
      clearInterval(timer);
      controller.reset();
    };
    stack.defer(depose);
    return depose;
  };
  const pemOf = (name: string) =>
    atob(secrets.open(storedCertificateOf(state, name, null)?.ciphertext ?? ""));
  const untilIssued = async (name: string, insteadOf = "") => {
    await vi.waitFor(() => expect(["", insteadOf]).not.toContain(pemOf(name)), LONG);
    expect(parseServerCertificate(pemOf(name), name)).toHaveProperty("pem");
    return pemOf(name);
  };
  setSites(state, SHOP);
  return { registry, state, pebble: await useNewCa(), useNewCa, real, time, lead, pemOf, untilIssued };
}

test.each([false, true])(
  "only a cluster that is no rehearsal prepares an order (rehearsal: %s)",
  async (isRehearsal) => {
    const registry = new LocalRegistry();
    registry.replace(withHosts(2).state);
    const { state } = registry;
    setSites(state, SHOP);
    await registry.submit(setAcme({ accept_terms: "on" }), { by: "admin" });
    if (isRehearsal) Object.assign(state, { cluster: { ...state.cluster, rehearsal: { started: [] } } });
    const submit = vi.spyOn(registry, "submit");
    new CertificateController({
      registry,
      secrets,
      client: childProcessAcmeClient({ caFile: null }),
      membership: balancingHosts(state),
      clock: { now: () => epochMs(Date.now()) },
      isLost: () => false,
      log: new RecordingLog(),
    }).run({ state, nowMs: 0 });
    expect(submit).toHaveBeenCalledTimes(isRehearsal ? 0 : 1);
  },
);

describe.runIf(HAS_PEBBLE)("ordering from Pebble", { timeout: 90_000 }, () => {
  test("a certificate that lives for seconds is renewed with a new key", async () => {
    const { lead, untilIssued } = await setUp(12);
    lead();
    const first = await untilIssued(SHOP);
    const [a, b] = [first, await untilIssued(SHOP, first)].map((pem) => new X509Certificate(pem).publicKey);
    expect(a && b?.equals(a)).toBe(false);
  });

  test.each(["before the validation", "after the CA has issued"])(
    "a new leader resumes the order of one that was deposed %s",
    async (moment) => {
      const { pebble, real, lead, untilIssued } = await setUp();
      const deposed = Promise.withResolvers<void>();
      const depose = lead({
        completeOrder: async (login, order, signal) => {
          if (moment.startsWith("after")) await real.completeOrder(login, order, signal);
          depose();
          deposed.resolve();
          throw signal.reason;
        },
      });
      await deposed.promise;
      lead();
      await untilIssued(SHOP);
      expect([pebble.orders, pebble.issued]).toEqual([1, 1]);
    },
  );

  test("two leaders at once get one certificate", async () => {
    const { state, pebble, lead, untilIssued } = await setUp();
    lead();
    await untilIssued(SHOP);
    lead();
    setSites(state, SHOP, "blog.example.com");
    await untilIssued("blog.example.com");
    expect(pebble.issued).toBe(2);
  });

  test("a name with wrong DNS blocks no other, and a retry after the fix gets its certificate", async () => {
    const { registry, state, pebble, lead, untilIssued } = await setUp();
    const name = "bad.example.com";
    await pebble.resolve(name, "127.0.0.2");
    setSites(state, { host: [name, SHOP] });
    lead();
    await untilIssued(SHOP);
    await vi.waitFor(() => expect(state.siteCertificates.get(name)?.failure).toBeDefined(), LONG);
    expect(state.siteCertificates.get(name)?.failure?.reason).toMatch(
      /^the CA reports connection: .*refused/,
    );
    expect(state.siteCertificates.get(name)?.order).toBeUndefined();
    await pebble.resolve(name, null);
    await registry.submit({ type: "acme.retry", name }, { by: "admin" });
    await untilIssued(name);
    expect(pebble.orders).toBe(3);
  });

  test("another directory gets a new account, and replaces the certificate without a gap", async () => {
    const { registry, state, useNewCa, lead, pemOf, untilIssued } = await setUp();
    lead();
    const [first, thumbprint] = [await untilIssued(SHOP), challengeThumbprintOf(state)];
    const seen = new Set<string>();
    using _ = registry.onChange(() => seen.add(pemOf(SHOP)));
    const second = await useNewCa();
    expect([first, await untilIssued(SHOP, first)]).toEqual([...seen]);
    expect(second.issued).toBe(1);
    expect(challengeThumbprintOf(state)).not.toBe(thumbprint);
  });
});

describe.runIf(HAS_PEBBLE && IS_EXTENDED)("replacing keys at Pebble", { timeout: 120_000 }, () => {
  test.each([true, false])("a renewal has a new key, and revokes the former one: %s", async (revokes) => {
    const { registry, pebble, lead, untilIssued } = await setUp();
    lead();
    const first = await untilIssued(SHOP);
    await registry.submit({ type: "acme.renew", name: SHOP, revokes }, { by: "admin" });
    const second = await untilIssued(SHOP, first);
    expect(new X509Certificate(first).publicKey.equals(new X509Certificate(second).publicKey)).toBe(false);
    expect(await pebble.statusOf(serialOf(first))).toMatchObject(revokes ? REVOKED : { Status: "Valid" });
    expect(await pebble.statusOf(serialOf(second))).toMatchObject({ Status: "Valid" });
  });

  test("a revocation whose response is lost is repeated, with the same order", async () => {
    const { registry, state, pebble, real, time, lead, untilIssued } = await setUp();
    const lost = { reason: "no response", retryAfter: 0, isFinal: false };
    const revoke = vi
      .fn(real.revoke.bind(real))
      .mockImplementationOnce(async (...call) => (await real.revoke(...call)) ?? lost);
    lead({ revoke });
    const first = await untilIssued(SHOP);
    await registry.submit({ type: "acme.renew", name: SHOP, revokes: true }, { by: "admin" });
    await vi.waitFor(() => expect(state.siteCertificates.get(SHOP)?.failure?.reason).toMatch(/revoke/), LONG);
    time.aheadMs = 60_000;
    await untilIssued(SHOP, first);
    expect([pebble.issued, revoke.mock.calls.length]).toEqual([2, 2]);
    expect(state.siteCertificates.get(SHOP)?.issued?.revocationFailure).toBeUndefined();
  });

  test("a revocation that the CA refuses for good is reported, and the key is still replaced", async () => {
    const { registry, state, lead, untilIssued } = await setUp();
    lead({ revoke: async () => ({ reason: "never", retryAfter: 0, isFinal: true }) });
    const first = await untilIssued(SHOP);
    await registry.submit({ type: "acme.renew", name: SHOP, revokes: true }, { by: "admin" });
    await untilIssued(SHOP, first);
    expect(state.siteCertificates.get(SHOP)?.issued?.revocationFailure).toBe("never");
  });

  test("after a renewal of everything, no former key works, not even a removed site's", async () => {
    const { registry, state, pebble, real, lead, pemOf, untilIssued } = await setUp();
    const [removed, { signal }] = ["old.example.com", new AbortController()];
    setSites(state, SHOP, removed);
    lead();
    const leaked = [await untilIssued(SHOP), await untilIssued(removed)];
    const accountKey = atob(secrets.open(acmeAccountOf(state)?.ciphertext ?? ""));
    const login = { directory: pebble.directoryUrl, email: null, accountKey };
    setSites(state, SHOP);
    await vi.waitFor(() => expect(state.siteCertificates.get(removed)?.isUsed).toBe(false), LONG);
    await registry.submit({ type: "acme.renew", name: null, revokes: true }, { by: "admin" });
    await untilIssued(SHOP, leaked[0]);
    await vi.waitFor(() => expect(pemOf(removed)).toBe(""), LONG);
    for (const pem of leaked) expect(await pebble.statusOf(serialOf(pem))).toMatchObject(REVOKED);
    expect(await real.placeOrder(login, { name: SHOP, replaces: null }, signal)).toMatchObject({
      reason: expect.stringContaining("deactivated"),
    });
    // A new leader may repeat the deactivation.
    expect(await real.deactivateAccount(login, signal)).toBeNull();
    expect([pebble.issued, acmeAccountOf(state)?.deactivationFailure]).toEqual([3, undefined]);
  });

  test("a certificate that the CA has revoked is replaced after the next check", async () => {
    const { state, pebble, real, time, lead, untilIssued } = await setUp(90 * 86_400);
    // A Pebble without renewal information gets it from its revocations, as a later version does.
    const renewalInfo: AcmeClient["renewalInfo"] = (_directory, chains) =>
      Promise.all(
        chains.map(async (chain) => {
          const { Status } = await pebble.statusOf(serialOf(chain));
          const start =
            Status === "Revoked" ? 0 : Date.parse(new X509Certificate(chain).validTo) - 720 * HOUR;
          return { window: { start, end: start + HOUR }, retryAfter: 0 };
        }),
      );
    const ask = vi.fn(HAS_RENEWAL_INFO ? real.renewalInfo.bind(real) : renewalInfo);
    lead({ renewalInfo: ask });
    const first = await untilIssued(SHOP);
    await vi.waitFor(() => expect(state.siteCertificates.get(SHOP)?.issued?.window).toBeDefined(), LONG);
    expect(await real.revoke(pebble.directoryUrl, first, new AbortController().signal)).toBeNull();
    expect([pebble.orders, ask.mock.calls.length]).toEqual([1, 1]);
    time.aheadMs = 6 * HOUR;
    await untilIssued(SHOP, first);
    expect([pebble.issued, pebble.replacements]).toEqual([2, HAS_RENEWAL_INFO ? 1 : 0]);
    expect(JSON.stringify(ask.mock.calls)).not.toContain("PRIVATE");
  });
});
