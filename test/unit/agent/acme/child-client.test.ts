import { once } from "node:events";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import type { ServerResponse } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { expect, onTestFinished, test } from "vitest";

import { parseRetryAfter } from "#agent/acme/ca-problems.ts";
import { requestFromCa } from "#agent/acme/ca-requests.ts";
import { childProcessAcmeClient } from "#agent/acme/child-client.ts";
import { generateKey } from "#agent/acme/keys.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

// What Pebble never does. test/integration/programs/acme-orders.test.ts has the rest.

/** A certificate with the key identifier and serial number of the example in RFC 9773, section 4.1. */
const EXAMPLE = `-----BEGIN CERTIFICATE-----
MIIBVzCB/aADAgECAgUAh2VDITAKBggqhkjOPQQDAjARMQ8wDQYDVQQDDAZhLnRl
c3QwHhcNMjcwMTA5MTYyMDIyWhcNMjcwMTEwMTYyMDIyWjARMQ8wDQYDVQQDDAZh
LnRlc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAThBKJK+Ox8oSkr46mPA27o
1nGW6JyP5/a1C3DMhTTuW0+rR23IE5ESf9fc4z6pc+RuE3kG2C0wQEIRoZZFbMD+
o0IwQDAdBgNVHQ4EFgQUaYhba4dGQEHhs3uEe6CuLN4ByNQwHwYDVR0jBBgwFoAU
aYhba4dGQEHhs3uEe6CuLN4ByNQwCgYIKoZIzj0EAwIDSQAwRgIhAKvZVleEAuv7
sUXEZXljGMnClBDohe3HRaxS1/adtXAXAiEA5NeVtHzQC0xlCwAyQSfNsaLtd3/k
qzxBAR2iYacwu7U=
-----END CERTIFICATE-----`;
const EXAMPLE_ID = "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE";

/** Starts a CA that registers any account, and leaves requests about orders and renewals to `respond`. */
async function startCa(respond: (response: ServerResponse, body: string) => void) {
  const stack = new AsyncDisposableStack();
  onTestFinished(() => stack.disposeAsync());
  const { certificate: cert, key } = await issueTestCertificate({
    name: "ca",
    hosts: ["127.0.0.1", "localhost"],
  });
  const paths: string[] = [];
  const server = createServer({ cert, key }, (request, response) => {
    const { url = "" } = request;
    paths.push(url);
    response.setHeader("replay-nonce", "n").setHeader("location", `${base}/account`);
    if (/^\/(?:order|ari)/.test(url)) return void text(request).then((body) => respond(response, body));
    const urls = { newNonce: `${base}/nonce`, newAccount: `${base}/account`, newOrder: `${base}/order` };
    response
      .writeHead(url === "/account" ? 201 : 200)
      .end(JSON.stringify({ ...urls, renewalInfo: `${base}/ari` }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  stack.defer(() => server.close().closeAllConnections());
  const base = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const caFile = join(stack.use(await mkdtempDisposable(join(tmpdir(), "muster-ca-"))).path, "ca.pem");
  await writeFile(caFile, Buffer.from(`\uFEFF${cert.replaceAll("\n", "\r\n")}`, "utf16le"));
  const login = { directory: `${base}/dir`, email: null, accountKey: generateKey() };
  const [client, stop] = [childProcessAcmeClient({ caFile }), new AbortController()];
  const place = (replaces: string | null = null) =>
    client.placeOrder(login, { name: "a.test", replaces }, stop.signal);
  const complete = () =>
    client.completeOrder(login, { name: "a.test", url: `${base}/order`, key: generateKey() }, stop.signal);
  const ask = () => client.renewalInfo(login.directory, [EXAMPLE], stop.signal);
  return { base, cert, caFile, paths, place, complete, ask, stop };
}

test("a rate limit is reported with its time, escaped and cut, and the request is not repeated", async () => {
  const at = new Date(Math.round(Date.now() / 1000 + 3600) * 1000);
  const problem = {
    type: "urn:ietf:params:acme:error:rateLimited",
    detail: `too\n\u001b[2J${"many ".repeat(999)}`,
  };
  const { place, paths } = await startCa((response) =>
    response.writeHead(429, { "retry-after": at.toUTCString() }).end(JSON.stringify(problem)),
  );
  expect(await place()).toEqual({
    reason: expect.stringMatching(/^(?=.{400}$)the CA reports rateLimited: too \\u001b\[2Jmany /),
    retryAfter: at.getTime(),
    isFinal: false,
  });
  expect(paths.filter((path) => path === "/order")).toHaveLength(1);
});

test.each([
  [404, "", true, "HTTP 404"],
  [503, "<html>", false, "HTTP 503"],
  [200, "x".repeat(70_000), false, "more than 65536 bytes"],
  [200, "<html>", false, "is not ACME"],
  [200, "{}", false, "no order"],
])("the response %i to an order, case %#", async (status, body, isFinal, reason) => {
  const { complete } = await startCa((response) => response.writeHead(status).end(body));
  expect(await complete()).toMatchObject({ isFinal, reason: expect.stringContaining(reason) });
});

test.each([
  ["2027-01-03T00:00:00Z", { window: { start: Date.UTC(2027, 0, 2), end: Date.UTC(2027, 0, 3) } }],
  ["2027-01-01T00:00:00Z", { reason: "the CA names no valid renewal window" }],
])("the renewal information whose window ends at %s", async (end, expected) => {
  const suggestedWindow = { start: "2027-01-02T00:00:00Z", end };
  const { ask, paths } = await startCa((response) => response.end(JSON.stringify({ suggestedWindow })));
  expect([await ask(), paths]).toMatchObject([[expected], ["/dir", `/ari/${EXAMPLE_ID}`]]);
});

test("an order names the certificate that it replaces, unless the CA refuses that", async () => {
  const named: unknown[] = [];
  const { place } = await startCa((response, body) => {
    const { replaces } = JSON.parse(Buffer.from(JSON.parse(body).payload, "base64url").toString());
    named.push(replaces);
    response.writeHead(replaces === undefined ? 201 : 409).end("{}");
  });
  expect([await place(EXAMPLE), named]).toEqual([{ url: expect.any(String) }, [EXAMPLE_ID, undefined]]);
});

test("a call ends with its signal", async () => {
  const { place, stop } = await startCa(() => stop.abort(new Error("deposed")));
  await expect(place()).rejects.toThrow("deposed");
});

test("a CA file without a certificate is named", async () => {
  const { place, caFile, paths } = await startCa(() => undefined);
  await writeFile(caFile, "nothing");
  expect(await place()).toMatchObject({
    reason: expect.stringMatching(/acme.ca_file .* no certificate in PEM/),
  });
  expect(paths).toEqual([]);
});

test("a local address needs a CA file, and must be the directory's host", async () => {
  const { base, cert, paths } = await startCa(() => undefined);
  const get = (url: string, roots: string[] | null) =>
    requestFromCa({ directory: base, roots }, { method: "GET", url });
  await expect(get(base, null)).rejects.toThrow("local or reserved");
  await expect(get(base.replace("127.0.0.1", "localhost"), [cert])).rejects.toThrow("local or reserved");
  await expect(get(base.replace("https", "http"), [cert])).rejects.toThrow("not an https URL");
  expect(paths).toEqual([]);
  expect(await get(base, [cert])).toMatchObject({ status: 200 });
});

test.each([
  ["120", 121_000],
  ["9".repeat(400), 1000 + 7 * 86_400_000],
  ["soon", 0],
  [undefined, 0],
])("Retry-After, case %#", (header, at) => expect(parseRetryAfter(header, 1000)).toBe(at));
