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
import { challengeThumbprintOf, storedCertificateOf } from "#shared/registry/queries/site-certificates.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { balancingHosts, setAcme, setSites } from "#test/support/instances/site-fixture.ts";
import { HAS_PEBBLE, Pebble } from "#test/support/pebble.ts";

// The controller and the real client against Pebble. A small HTTP server stands in for the load balancers.

const LONG = { timeout: 45_000, interval: 50 };
const SHOP = "shop.example.com";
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
  /** Starts a leader's controller, and returns the function that deposes it. */
  const lead = (client: Partial<AcmeClient> = {}) => {
    const controller = new CertificateController({
      registry,
      secrets,
      client: { ...real, ...client },
      membership: balancingHosts(state),
      clock: { now: () => epochMs(Date.now()) },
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
  return { registry, state, pebble: await useNewCa(), useNewCa, real, lead, pemOf, untilIssued };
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
      client: { placeOrder: vi.fn(), completeOrder: vi.fn() },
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
