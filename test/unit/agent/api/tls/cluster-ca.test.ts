import { X509Certificate } from "node:crypto";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { ClusterCa } from "#agent/api/tls/cluster-ca.ts";
import { CertificateRenewer } from "#agent/api/tls/certificate-renewer.ts";
import { makeCertificate } from "#agent/api/tls/generate-certificate.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { LoginEncryption } from "#agent/credentials/database-login-keyring.ts";
import { issuedValidityFrom } from "#shared/model/api-certificate.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { caBundleOf } from "#shared/registry/queries/trusted-authorities.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { type CertificateSpec, issueTestCertificate } from "#test/support/certificates.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const DAY_MS = 86_400_000;
/** The timeout is long because each certificate is generated in a child process. */
const CERTIFICATE_POLL = { timeout: 60_000, interval: 20 };
const SLOW = { timeout: 120_000 };
const FIRST_KEY = LoginKey.generate();

let directory: string;
let clock: FakeClock;
let log: RecordingLog;
let registry: LocalRegistry;
let keys: Map<string, LoginKey>;
let onAdded: () => void;
let addresses: string[];
let served: X509Certificate[];
let renewer: CertificateRenewer;
let authority: ClusterCa;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-authority-"));
  [clock, log] = [new FakeClock(Date.now()), new RecordingLog()];
  registry = new LocalRegistry({ clock });
  [keys, addresses, served] = [new Map([[FIRST_KEY.id, FIRST_KEY]]), ["10.0.0.1"], []];
  const files = {
    keys,
    onAdded: (listener: () => void) => {
      onAdded = listener;
      return new DisposableStack();
    },
  };
  const exchange = { isLost: () => false, requestKey: () => undefined };
  const { secrets } = new LoginEncryption({ registry, files, exchange, clock });
  renewer = new CertificateRenewer(
    { log, clock, serve: ({ certificate }) => served.push(new X509Certificate(certificate)) },
    { directory, hostname: "one.example", apiNames: ["api.example"], addresses: () => addresses },
  );
  authority = new ClusterCa({ registry, secrets, renewer, clock, log });
  await submit(makeCluster(makeMember(1)));
  await useLoginKey(FIRST_KEY, null);
});
afterEach(async () => {
  await authority[Symbol.asyncDispose]();
  renewer[Symbol.dispose]();
  await rm(directory, { recursive: true });
});

const submit = async (command: Command) => (await registry.submit(command, { by: "agent" })).result;
const useLoginKey = ({ id }: LoginKey, former: LoginKey | null) =>
  submit({ type: "login_key.use", id, instead_of: former?.id ?? null, as_of: 0 });
const stored = () => registry.state.cluster?.authority;

async function untilServed(count: number): Promise<X509Certificate> {
  await expect.poll(() => served.length, CERTIFICATE_POLL).toBe(count);
  return served[count - 1] as X509Certificate;
}

test("creates the CA, and renews host certificates even without quorum", SLOW, async () => {
  await renewer.start();
  authority.start();
  const first = await untilServed(1);
  const { publicKey } = new X509Certificate(stored()?.certificate ?? "");
  expect([first.verify(publicKey), first.ca, renewer.maker]).toEqual([true, false, "authority"]);
  expect(first.subjectAltName).toMatch(/^DNS:one.example, DNS:localhost, DNS:api.example, .*:10.0.0.1$/);
  expect(first.checkHost("two.example")).toBeUndefined();

  registry.quorum = false;
  clock.jumpWall(58 * DAY_MS);
  await renewer.reload();
  expect(served).toHaveLength(1);
  clock.jumpWall(DAY_MS);
  await clock.advance(DAY_MS);
  const second = await untilServed(2);
  expect([second.verify(publicKey), second.validToDate > first.validToDate]).toEqual([true, true]);

  addresses = ["10.0.0.2"];
  await renewer.reload();
  expect(["10.0.0.1", "10.0.0.2"].map((one) => served[2]?.checkIP(one))).toEqual([undefined, "10.0.0.2"]);
});

test(
  "encrypts the CA key with the current login key, reports a missing key and retries failures",
  SLOW,
  async () => {
    const own = await issueTestCertificate({ name: "own", ca: true, to: 30 });
    await submit({ type: "authority.set", ...(await authority.createEncrypted(own)) });
    const encryptedKey = stored()?.key;
    const second = LoginKey.generate();
    keys.clear();
    await useLoginKey(second, FIRST_KEY);
    keys.set(second.id, second);
    await renewer.start();
    authority.start();
    await expect.poll(() => authority.isUnreadable, CERTIFICATE_POLL).toBe(true);
    expect([stored()?.key, renewer.maker]).toEqual([encryptedKey, "agent"]);

    const blockingPath = join(directory, "api-certificate.pem.new");
    await mkdir(blockingPath);
    keys.set(FIRST_KEY.id, FIRST_KEY);
    onAdded();
    await expect.poll(() => stored()?.key, CERTIFICATE_POLL).not.toBe(encryptedKey);
    expect([authority.isUnreadable, stored()?.certificate, served]).toEqual([false, own.certificate, []]);
    expect(encodeState(registry.state) + JSON.stringify(log.lines)).not.toContain(own.key.split("\n")[2]);

    await rm(blockingPath, { recursive: true });
    await clock.advance(60_000);
    const end = new X509Certificate(own.certificate).validToDate.getTime();
    expect([(await untilServed(1)).issuer, renewer.notAfter]).toEqual(["CN=own", end]);
  },
);

test("omits names that the CA chain forbids, also from a pre-upgrade certificate", SLOW, async () => {
  const root = await issueTestCertificate({
    name: "root",
    ca: true,
    constraints: { permittedSubtrees: ["Example", "host", "10.0.0.0/8"] },
  });
  const own = await issueTestCertificate({
    name: "own",
    ca: true,
    issuer: root,
    constraints: { excludedSubtrees: ["api.example", ".one.example"] },
  });
  const issuer = { certificate: own.certificate + root.certificate, key: own.key };
  const { notBefore, notAfter } = issuedValidityFrom(clock.now());
  const old = await makeCertificate({
    commonName: "one.example",
    dnsNames: ["one.example", "localhost", "api.example"],
    addresses,
    notBefore: new Date(notBefore),
    notAfter: new Date(notAfter),
    key: null,
    as: "agent",
    issuer,
  });
  await writeFile(join(directory, "api-certificate.pem"), old.certificate);
  await writeFile(join(directory, "api-key.pem"), old.key);
  await renewer.start();
  await renewer.useIssuer(issuer);
  expect(renewer.forbidden).toEqual(["api.example"]);
  // The omitted names must not trigger a reissue, either in the daily check or at startup before the CA is known.
  await renewer.reload();
  await renewer.useIssuer(null);
  expect(served.map(({ subjectAltName }) => subjectAltName)).toEqual([
    "DNS:one.example, IP Address:10.0.0.1",
  ]);
});

test.each<[string, Partial<CertificateSpec>, string]>([
  [
    "constraints to other hosts",
    { constraints: { permittedSubtrees: ["other", "127.0.0.0/8"] } },
    "name constraints",
  ],
  ["constraints to other subjects", { permits: "O=team" }, "name constraints"],
  ["a short key", { keys: "rsa1024" }, "is too weak"],
  ["a future start date", { from: 1, to: 2 }, "is not valid yet"],
  ["a past expiry date", { from: -2, to: -1 }, "has expired"],
  ["client-only usage", { uses: ["clientAuth"] }, "cannot sign server certificates"],
  ["a key that may not sign", { signs: false }, "is not a CA certificate"],
])("rejects a CA certificate with %s", async (_with, spec, why) => {
  const issuer = await issueTestCertificate({ name: "root", ca: true });
  const given = await issueTestCertificate({ name: "own", ca: true, issuer, ...spec });
  await expect(authority.createEncrypted(given)).rejects.toThrow(why);
});

test("an agent's stale CA update does not overwrite an administrator's change", async () => {
  const set = { type: "authority.set", certificate: "made" } as const;
  await submit({ ...set, key: "first", instead_of: null });
  await submit({ ...set, key: "first", instead_of: "first", forAll: true });
  await submit({ ...set, key: "encrypted anew", instead_of: "first" });
  expect(stored()).toMatchObject({ key: "encrypted anew", forAll: true });
  await submit({ ...set, certificate: "given", key: "own" });
  expect(await submit({ ...set, key: "late", instead_of: "encrypted anew" })).toMatchObject({ ok: false });
  expect(stored()).toMatchObject({ certificate: "given", key: "own" });
});

test(
  "a renewal follows a new login key, issues only after its switch, and retires the former CA",
  SLOW,
  async () => {
    await submit({ type: "member.update", peer: "peer-1" });
    await renewer.start();
    authority.start();
    await untilServed(1);
    const old = stored()?.certificate ?? "";
    const { certificate, key } = await authority.createEncrypted(null);
    await submit({ type: "authority.prepare", certificate, key, instead_of: null });
    const second = LoginKey.generate();
    keys.set(second.id, second);
    await useLoginKey(second, FIRST_KEY);
    await expect.poll(() => registry.state.cluster?.nextAuthority?.key, CERTIFICATE_POLL).not.toBe(key);
    expect([caBundleOf(registry.state), served.length]).toEqual([old + certificate, 1]);

    keys.delete(FIRST_KEY.id);
    await expect(authority.requireUsable({ certificate, key })).rejects.toThrow("cannot decrypt");
    registry.state.at = clock.now();
    await submit({ type: "authority.switch", certificate });
    const issued = await untilServed(2);
    expect(issued.verify(new X509Certificate(certificate).publicKey)).toBe(true);
    expect(issued.issuer).not.toBe(served[0]?.issuer);
    expect(caBundleOf(registry.state)).toBe(certificate + old);
    await expect
      .poll(() => clock.advance(DAY_MS / 4).then(() => caBundleOf(registry.state)), CERTIFICATE_POLL)
      .toBe(certificate);
  },
);

test("an immediate replacement ends the trust in the next and the former CA", async () => {
  await submit({ type: "member.update", peer: "peer-1" });
  await submit({ type: "authority.set", certificate: "A", key: "a" });
  await submit({ type: "authority.prepare", certificate: "B", key: "b", instead_of: null });
  await submit({ type: "authority.switch", certificate: "B" });
  await submit({ type: "authority.prepare", certificate: "C", key: "c", instead_of: null });
  expect(caBundleOf(registry.state)).toBe("BCA");
  await submit({ type: "authority.set", certificate: "D", key: "d" });
  expect(caBundleOf(registry.state)).toBe("D");
});
