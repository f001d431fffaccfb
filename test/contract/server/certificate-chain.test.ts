import { once } from "node:events";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect, createServer } from "node:tls";

import { afterAll, beforeAll, expect, test } from "vitest";

import { CertificateRenewer } from "#agent/api/tls/certificate-renewer.ts";
import type { TlsIdentity } from "#agent/api/tls/load-or-create-certificate.ts";
import { makeCertificate, type CertificateSubject } from "#agent/api/tls/generate-certificate.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

let directory: string;
let authority: TlsIdentity;
/** What the API serves, and what api-certificate.pem holds, before and after the cluster has a CA. */
const served: TlsIdentity[] = [];
const copies: string[] = [];

const make = (more: Partial<CertificateSubject>) =>
  makeCertificate({
    commonName: "test",
    dnsNames: [],
    addresses: [],
    notBefore: new Date(Date.now() - 3_600_000),
    notAfter: new Date(Date.now() + 3_600_000),
    key: null,
    ...more,
  });

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-chain-"));
  authority = await make({ as: "authority" });
  using renewer = new CertificateRenewer(
    { log: new RecordingLog(), clock: new FakeClock(Date.now()), serve: (tls) => served.push(tls) },
    { directory, hostname: "one.example", apiNames: [], addresses: () => ["10.0.0.1", "2001:db8::1"] },
  );
  served.push(await renewer.start());
  copies.push(await readFile(join(directory, "api-certificate.pem"), "utf8"));
  await renewer.useIssuer(authority);
  copies.push(await readFile(join(directory, "api-certificate.pem"), "utf8"));
});
afterAll(() => rm(directory, { recursive: true }));

/** Performs a TLS handshake and returns "trusted" or the client's error. */
async function handshake(tls: TlsIdentity | undefined, ca: string | undefined): Promise<string> {
  await using server = createServer({ cert: tls?.certificate, key: tls?.key }, (socket) => socket.destroy());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const socket = connect({ host: "127.0.0.1", port: (server.address() as AddressInfo).port, ca });
  return await once(socket, "secureConnect")
    .then(() => "trusted", String)
    .finally(() => socket.destroy());
}

test("a certificate pinned before bootstrap verifies the host before and after", async () => {
  expect(await handshake(served[0], copies[0])).toBe("trusted");
  expect(await handshake(served[1], copies[0])).toBe("trusted");
});

test("the cluster CA and a later pinned certificate both verify the host", async () => {
  expect(await handshake(served[1], authority.certificate)).toBe("trusted");
  expect(await handshake(served[1], copies[1])).toBe("trusted");
});

test.each([
  { dnsNames: ["bank.example"], addresses: ["127.0.0.1"] },
  { addresses: ["127.0.0.1", "10.0.0.2"] },
])("a certificate pinned before bootstrap does not trust the cluster CA for %j", async (names) => {
  const { certificate, key } = await make({ ...names, issuer: authority });
  const cross = await readFile(join(directory, "api-cross-certificate.pem"), "utf8");
  const forged = { certificate: certificate.replace(authority.certificate, cross), key };
  expect(await handshake(forged, copies[0])).toMatch(/permitted subtree violation/);
});
