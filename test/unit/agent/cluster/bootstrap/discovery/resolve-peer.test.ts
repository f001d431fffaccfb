import { createServer as createPlainServer, type Server as PlainServer } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";

import { afterEach, describe, expect, test, vi } from "vitest";

import { resolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import {
  issueTestCertificate,
  type CertificateSpec,
  type IssuedCertificate,
} from "#test/support/certificates.ts";

/** Test-only certificate generated with openssl, valid for 100 years. The key protects nothing. */
const tls = {
  key: `-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgZmRMG/La1sxTx+5V
6i+6QB93uYOcrLd9fs3WLKlLz1ahRANCAATk1A+Ap9OyKVm7bejHgLxubWgpHXIv
TxB/fMQB8uP1aFeFIsYymhzddnKshvnwmJeuM/gXyaz9iIPs/PNlfqO9
-----END PRIVATE KEY-----`,
  cert: `-----BEGIN CERTIFICATE-----
MIIBgzCCASmgAwIBAgIUSH5hC0c3aiFHBhrZjt55iQdrjo0wCgYIKoZIzj0EAwIw
FjEUMBIGA1UEAwwLc2VsZi1zaWduZWQwIBcNMjYxMTIxMTQxMDAxWhgPMjEyNjEw
MjgxNDEwMDFaMBYxFDASBgNVBAMMC3NlbGYtc2lnbmVkMFkwEwYHKoZIzj0CAQYI
KoZIzj0DAQcDQgAE5NQPgKfTsilZu23ox4C8bm1oKR1yL08Qf3zEAfLj9WhXhSLG
Mpoc3XZyrIb58JiXrjP4F8ms/YiD7PzzZX6jvaNTMFEwHQYDVR0OBBYEFP3Mc23V
4VKAhzKr73cYhEcJU47DMB8GA1UdIwQYMBaAFP3Mc23V4VKAhzKr73cYhEcJU47D
MA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSAAwRQIgOD8Ptm6NueIX/oy5
EQ7mydOxqVcDSsVtmRvOKN3uQxMCIQCi5lB/Me4qU82lQsXzkmzCmTKv4t9vWox2
2doZKJLmJg==
-----END CERTIFICATE-----`,
};
const never = new AbortController().signal;
let server: Server | PlainServer | null = null;

afterEach(() => {
  vi.useRealTimers();
  server?.closeAllConnections();
  server?.close();
  server = null;
});

/** Serves `body` at `GET /muster/v1/mesh` over TLS, self-signed by default. Returns `host:port`. */
async function startFakeAgent(
  body: string,
  status = 200,
  keyPair: { readonly key: string; readonly cert: string } = tls,
): Promise<string> {
  server = createServer(keyPair, (asked, response) => {
    response.statusCode = asked.method === "GET" && asked.url === "/muster/v1/mesh" ? status : 404;
    response.end(body);
  });
  return listenOnLoopback(server);
}

async function listenOnLoopback(on: Server | PlainServer): Promise<string> {
  await new Promise<void>((resolve) => {
    on.listen(0, "127.0.0.1", resolve);
  });
  return `127.0.0.1:${(on.address() as AddressInfo).port}`;
}

const RESPONSE = {
  peer_id: "12D3KooWPeer",
  mesh_addrs: ["/ip4/127.0.0.1/tcp/9444"],
  cluster_id: "c",
  incarnation: 1,
};

test("returns the peer id and mesh addresses without verifying the certificate", async () => {
  const address = await startFakeAgent(JSON.stringify({ ...RESPONSE, more: true }));
  expect(await resolvePeer(address, 1, never)).toEqual({
    peer: RESPONSE.peer_id,
    meshAddrs: RESPONSE.mesh_addrs,
  });
});

test("uses the default port if the address has none", async () => {
  const address = await startFakeAgent(JSON.stringify(RESPONSE));
  const port = Number(address.split(":")[1]);
  expect(await resolvePeer("127.0.0.1", port, never)).toMatchObject({ peer: RESPONSE.peer_id });
});

describe("reports a specific error for", () => {
  test.each<[string, string, number, RegExp]>([
    [
      "an agent without a cluster",
      JSON.stringify({ ...RESPONSE, cluster_id: null }),
      200,
      /^the remote agent is not in a cluster$/,
    ],
    ["another server", "<html>", 404, /^the remote server is not a muster agent \(status 404\)$/],
    ["a redirect", "", 302, /status 302/],
    ["invalid JSON", "<html>", 200, /the response is not JSON/],
    ["other JSON", "{}", 200, /^the remote server is not a muster agent$/],
    [
      "wrong types",
      JSON.stringify({ ...RESPONSE, mesh_addrs: "x" }),
      200,
      /^the remote server is not a muster agent$/,
    ],
    ["an oversized body", " ".repeat(100_000), 200, /the response is too large/],
  ])("%s", async (_what, body, status, cause) => {
    await expect(resolvePeer(await startFakeAgent(body, status), 1, never)).rejects.toThrow(cause);
  });

  test("a refused connection", async () => {
    const address = await startFakeAgent("");
    await new Promise((resolve) => server?.close(resolve));
    await expect(resolvePeer(address, 1, never)).rejects.toThrow("the connection was refused");
  });

  test("a server without TLS", async () => {
    server = createPlainServer((_asked, response) => response.end("{}"));
    await expect(resolvePeer(await listenOnLoopback(server), 1, never)).rejects.toThrow(
      "the remote server does not speak TLS",
    );
  });

  test("an unresolvable hostname", async () => {
    await expect(resolvePeer("no-such-host.invalid", 9443, never)).rejects.toThrow(
      /^the name cannot be resolved/,
    );
  });

  test("an aborted attempt", async () => {
    const over = AbortSignal.abort(new Error("the attempt is over"));
    await expect(resolvePeer(await startFakeAgent("{}"), 1, over)).rejects.toThrow("the attempt is over");
  });
});

describe("with a trusted CA", async () => {
  const root = await issueTestCertificate({ name: "root", ca: true });
  const other = await issueTestCertificate({ name: "other", ca: true });
  const resolveWithCertificate = async (
    spec: Partial<CertificateSpec>,
    trusted: IssuedCertificate = root,
  ) => {
    const { certificate: cert, key } = await issueTestCertificate({
      name: "agent",
      issuer: root,
      hosts: ["127.0.0.1"],
      ...spec,
    });
    const address = await startFakeAgent(JSON.stringify(RESPONSE), 200, { cert, key });
    return resolvePeer(address, 1, never, { trustedCa: trusted.certificate });
  };

  test("accepts a certificate that the CA issued for the address", async () => {
    expect(await resolveWithCertificate({ uses: ["serverAuth"] })).toMatchObject({ peer: RESPONSE.peer_id });
    expect(await resolveWithCertificate({})).toMatchObject({ peer: RESPONSE.peer_id });
  });

  test.each<[string, Partial<CertificateSpec>, RegExp]>([
    ["from another CA", { issuer: other }, /is not signed by credentials.trusted_ca/],
    ["that has expired", { from: -2, to: -1 }, /has expired/],
    ["that is not valid yet", { from: 1, to: 2 }, /not valid yet/],
    ["for clients", { uses: ["clientAuth"] }, /./],
    [
      "of another server",
      { hosts: ["127.0.0.9", "other.example"] },
      /does not match this address; use a name or address/,
    ],
    [
      "that names its host in its subject alone",
      { name: "127.0.0.1", hosts: [] },
      /does not match this address/,
    ],
  ])("rejects a certificate %s", async (_what, spec, message) => {
    await expect(resolveWithCertificate(spec)).rejects.toThrow(message);
  });

  test("verifies the hostname when connecting to one of its IPs", async () => {
    const { certificate: cert, key } = await issueTestCertificate({
      name: "agent",
      issuer: root,
      hosts: ["all.example"],
    });
    const address = await startFakeAgent(JSON.stringify(RESPONSE), 200, { cert, key });
    const at = (host: string): string => address.replace("127.0.0.1", host);
    const how = { trustedCa: root.certificate, ip: "127.0.0.1" };
    expect(await resolvePeer(at("all.example"), 1, never, how)).toMatchObject({ peer: RESPONSE.peer_id });
    await expect(resolvePeer(at("other.example"), 1, never, how)).rejects.toThrow(
      /does not match this address/,
    );
  });

  test("rejects a self-signed certificate", async () => {
    const address = await startFakeAgent(JSON.stringify(RESPONSE));
    await expect(resolvePeer(address, 1, never, { trustedCa: root.certificate })).rejects.toThrow(
      /is not signed by credentials.trusted_ca/,
    );
  });
});

test("waits up to 15 s for a response once connected", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const asked = Promise.withResolvers<() => void>();
  server = createServer(tls, (_asked, response) => {
    asked.resolve(() => response.end(JSON.stringify({ ...RESPONSE, cluster_id: "c" })));
  });
  const address = await listenOnLoopback(server);
  const slow = resolvePeer(address, 9443, never);
  const respond = await asked.promise;
  vi.advanceTimersByTime(14_000);
  respond();
  await expect(slow).resolves.toMatchObject({ peer: RESPONSE.peer_id });

  server.removeAllListeners("request");
  const silent = Promise.withResolvers<void>();
  server.on("request", () => silent.resolve());
  const mute = expect(resolvePeer(address, 9443, never)).rejects.toThrow("no response within 15 s");
  await silent.promise;
  vi.advanceTimersByTime(15_000);
  await mute;
});
