import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Wire } from "#agent/ports/mesh-transport.ts";
import { FakeHost } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import {
  attemptJoin,
  errorState,
  JoinFixture,
  joinWith,
} from "#test/unit/agent/cluster/bootstrap/join-fixture.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

const root = await issueTestCertificate({ name: "root", ca: true });
const intermediate = await issueTestCertificate({ name: "between", ca: true, issuer: root });
const admin = await issueTestCertificate({ name: "admin", issuer: intermediate });
const rsa = await issueTestCertificate({ name: "admin", issuer: root, keys: "rsa" });
const viewer = await issueTestCertificate({ name: "viewer", issuer: root });
const expired = await issueTestCertificate({ name: "admin", issuer: root, from: -2, to: -1 });
const restricted = await issueTestCertificate({ name: "restricted", ca: true, issuer: root, pathLength: 0 });
const beyond = await issueTestCertificate({ name: "beyond", ca: true, issuer: restricted });
const overPathLength = await issueTestCertificate({ name: "admin", issuer: beyond });
const other = await issueTestCertificate({
  name: "admin",
  issuer: await issueTestCertificate({ name: "other root", ca: true }),
});

const INVALID_PEM = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
const NODES = { nodes: ["10.0.0.1"] };
const ADMIN = { clientCert: admin.certificate + intermediate.certificate, clientKey: admin.key };
const withMessage = (message: RegExp) => ({ message: expect.stringMatching(message) });

let fixture: JoinFixture;
let joiner: FakeHost;
beforeEach(async () => {
  fixture = await JoinFixture.create();
  joiner = await fixture.createJoiner("12D3KooWJoiner");
});
afterEach(() => fixture[Symbol.asyncDispose]());

const trust = (pem: string) =>
  fixture.registry.submit({ type: "cluster.configure", trusted_ca: pem }, { by: "admin" });

describe("with an administrator's certificate", () => {
  test.each([
    ["EC, via an intermediate CA", ADMIN],
    ["RSA", { clientCert: rsa.certificate, clientKey: rsa.key }],
  ])("%s: a host joins without a password", async (_what, credentials) => {
    await trust(root.certificate);
    expect(await attemptJoin(joiner, joinWith(credentials, NODES))).toMatchObject({ name: "completed" });
    expect(joiner.driver.uid).toBe(2);
  });

  test("warns that the cluster is unverified without `trusted_ca`", async () => {
    await trust(root.certificate);
    const doubt = expect.stringContaining("the cluster's identity was not verified");
    expect(await attemptJoin(joiner, joinWith(ADMIN, NODES))).toMatchObject({ doubt });
    expect(joiner.log.lines).toContainEqual(
      expect.objectContaining({ level: "warn", fields: expect.objectContaining({ doubt }) }),
    );
  });

  test("never sends, stores or logs the private key", async () => {
    await trust(root.certificate);
    const messages: Wire[] = [];
    fixture.joinNetwork.intercept = ({ body }) => {
      messages.push(body);
      return body;
    };
    await attemptJoin(joiner, joinWith({ ...ADMIN, clientCert: ADMIN.clientKey + ADMIN.clientCert }, NODES));
    const everything = JSON.stringify([
      messages,
      joiner.disk.durable,
      joiner.log.lines,
      fixture.sponsorHost.log.lines,
    ]);
    expect(messages).toHaveLength(5);
    const [, line = ""] = admin.key.split("\n");
    expect(line.length).toBeGreaterThan(40);
    expect(everything).not.toContain(line);
  });

  test("verifies the contacted address against the joiner's trusted CA", async () => {
    await trust(root.certificate);
    const credentials = { ...ADMIN, trustedCa: root.certificate };
    const state = await attemptJoin(joiner, joinWith(credentials, NODES));
    expect(state).toMatchObject({ name: "completed" });
    expect(state).not.toHaveProperty("doubt");
    expect(joiner.trustedCas).toEqual([root.certificate]);
  });
});

describe("rejects a certificate join", () => {
  test("if the cluster trusts no CA", async () => {
    expect(await attemptJoin(joiner, joinWith(ADMIN, NODES))).toMatchObject(
      errorState(
        "access_denied",
        withMessage(/has no trusted CA for client certificates; .*mtls_trusted_ca/),
      ),
    );
  });

  test("if the issuer is untrusted", async () => {
    await trust(root.certificate);
    const credentials = { clientCert: other.certificate, clientKey: other.key };
    expect(await attemptJoin(joiner, joinWith(credentials, NODES))).toMatchObject(
      errorState("access_denied", withMessage(/not issued by a CA that the cluster trusts/)),
    );
  });

  test("if the chain violates a path length constraint", async () => {
    await trust(root.certificate);
    const clientCert = overPathLength.certificate + beyond.certificate + restricted.certificate;
    expect(
      await attemptJoin(joiner, joinWith({ clientCert, clientKey: overPathLength.key }, NODES)),
    ).toMatchObject(errorState("access_denied", withMessage(/pathlen/)));
    expect(fixture.registry.state.members.size).toBe(1);
  });

  test("if the subject is not an administrator", async () => {
    await trust(root.certificate);
    const credentials = { clientCert: viewer.certificate, clientKey: viewer.key };
    expect(await attemptJoin(joiner, joinWith(credentials, NODES))).toMatchObject(
      errorState("access_denied", withMessage(/belongs to viewer; only an administrator/)),
    );
  });

  test("if the certificate has expired", async () => {
    await trust(root.certificate);
    const credentials = { clientCert: expired.certificate, clientKey: expired.key };
    expect(await attemptJoin(joiner, joinWith(credentials, NODES))).toMatchObject(
      errorState("access_denied", withMessage(/is valid from .* only/)),
    );
  });

  test.each([
    ["a mismatched key", { ...ADMIN, clientKey: viewer.key }, "credentials.client_key"],
    ["an invalid certificate", { ...ADMIN, clientCert: INVALID_PEM }, "credentials.client_cert"],
    ["an invalid CA", { ...ADMIN, trustedCa: INVALID_PEM }, "credentials.trusted_ca"],
  ])("with %s, before contacting any host", async (_what, credentials, field) => {
    expect(await attemptJoin(joiner, joinWith(credentials, NODES))).toMatchObject(
      errorState("config_error", { field }),
    );
    expect(joiner.trustedCas).toEqual([]);
  });
});

test("rejects a man in the middle who relays the certificate handshake", async () => {
  await trust(root.certificate);
  const evil = "12D3KooWEvil";
  const toSponsor = fixture.joinNetwork.transportOf(evil, []);
  fixture.joinNetwork.handlers.set(evil, async (victim) => {
    const target = { peer: fixture.sponsorHost.peer, meshAddrs: [] };
    await using real = await toSponsor.openJoin(target, AbortSignal.timeout(10_000));
    const waiting = { timeoutMs: 10_000 };
    const hello = (await victim.receive(waiting)) as unknown as { member: object };
    await real.send({ ...hello, member: { ...hello.member, peer: evil } });
    await victim.send(await real.receive(waiting));
    await real.send(await victim.receive(waiting));
    await victim.send(await real.receive(waiting));
  });
  const attacker = Object.assign(Object.create(FakeHost.prototype) as FakeHost, { peer: evil });
  joiner.agents.set("10.0.0.66", attacker);
  expect(await attemptJoin(joiner, joinWith(ADMIN, { nodes: ["10.0.0.66"] }))).toMatchObject(
    errorState("access_denied", withMessage(/does not have the private key/)),
  );
  expect(fixture.registry.state.members.size).toBe(1);
});
