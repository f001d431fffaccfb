import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Network } from "#agent/lib/outbound/address-filter.ts";
import { Notifier } from "#agent/telemetry/notifications/notifier.ts";
import { receiversOf } from "#agent/telemetry/notifications/receivers.ts";
import { ADMIN, FakeApi, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";

// The real notifier behind the API, calling a real HTTP server.

const TOKEN = "T0KEN-in-the-path";
const secrets = {
  encrypt: async (value: string) => Buffer.from(value).toString("hex"),
  open: (ciphertext: string) => Buffer.from(ciphertext, "hex").toString(),
};

let api: FakeApi;
let notifier: Notifier;
let server: Server;
let dataDir: string;
let options: { allowed: readonly Network[] };
let requests: { readonly method: string; readonly login: string | undefined; readonly body: string }[];
let respond: (request: IncomingMessage, response: ServerResponse) => void;

const send = (method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE", path: string, payload?: object) =>
  api.app.inject({ method, url: `/muster/v1/${path}`, headers: ADMIN, ...(payload && { payload }) });
const urlOf = (login = "") =>
  `http://${login}127.0.0.1:${(server.address() as AddressInfo).port}/hooks/${TOKEN}`;
const sendTest = async () => (await send("POST", "notifications/test")).json().results;

async function configure(channel: string, secret = urlOf()) {
  await send("PUT", `secrets/${channel}`, { secret });
  return send("PATCH", "settings", { settings: { [`notify.${channel}_secret`]: channel } });
}

beforeEach(async () => {
  [requests, respond] = [[], (_request, response) => response.end("ok")];
  server = createServer((request, response) => {
    void text(request).then((body) => {
      requests.push({ method: request.method ?? "", login: request.headers.authorization, body });
      return respond(request, response);
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  api = new FakeApi({}, { secrets, notifications: { test: () => notifier.test() } });
  await api.createCluster();
  options = { allowed: [{ family: "ipv4", address: "127.0.0.1", prefixLength: 32 }] };
  dataDir = await mkdtemp(join(tmpdir(), "muster-notify-"));
  const { registry, membership, clock, log } = api;
  const transport = new FakeMesh({ clock }).join(SELF_PEER);
  const receivers = receiversOf({ registry, secrets, clock }, options);
  const known = { self: SELF_PEER, registry, membership, clock, log, transport, receivers };
  notifier = new Notifier({ ...known, issues: { list: () => [] } }, { dataDir });
  notifier.start();
});
afterEach(async () => {
  await notifier[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
  server.closeAllConnections();
  server.close();
  await rm(dataDir, { recursive: true });
});

test("a test reaches the webhook with the URL's login, and returns the response", async () => {
  await configure("webhook", ` ${urlOf("me:p%40ss@")}\r\n`);
  expect(await sendTest()).toMatchObject([
    { channel: "webhook", delivered: true, status: 200, response: "ok" },
  ]);
  expect(requests).toEqual([
    { method: "POST", login: `Basic ${btoa("me:p@ss")}`, body: expect.stringMatching(/^{"text":".*a test/) },
  ]);
});

test("only an administrator may send a test, and only if a URL is set", async () => {
  expect((await send("POST", "notifications/test")).body).toContain("neither notify.webhook_secret nor");
  await configure("webhook");
  await api.addViewer();
  const refused = await api.app.inject({
    method: "POST",
    url: "/muster/v1/notifications/test",
    headers: VIEWER,
  });
  expect([refused.statusCode, requests]).toEqual([403, []]);
});

test("a response that quotes the URL is masked, and its redirect is not followed", async () => {
  respond = ({ url }, response) => response.writeHead(302, { location: "/" }).end(`Cannot POST ${url}`);
  await configure("webhook");
  const [result] = await sendTest();
  expect(result).toMatchObject({
    delivered: false,
    status: 302,
    response: expect.stringContaining("Cannot"),
  });
  expect([JSON.stringify(result).includes(TOKEN), requests.length]).toEqual([false, 1]);
});

test("a receiver that does not respond is given up", async () => {
  respond = () => api.clock.advanceSync(10_000);
  await configure("webhook");
  expect(await sendTest()).toMatchObject([
    { delivered: false, outcome: expect.stringContaining("within 10 s") },
  ]);
});

test("a local address is not called unless the host allows it", async () => {
  options.allowed = [];
  await configure("webhook");
  expect([await sendTest(), requests]).toMatchObject([
    [{ outcome: expect.stringContaining("webhooks_to") }],
    [],
  ]);
});

test.for(["hooks.example.com/x", "ftp://example.com/x", "https://a.example/x\nhttps://b.example/x"])(
  "%j is an issue at once, which does not quote it",
  async (secret) => {
    await configure("webhook", secret);
    const why = "the secret webhook is not one URL that begins with https:// or http://";
    await vi.waitFor(() =>
      expect(notifier.issues).toEqual([{ kind: "notification_failed", of: "webhook", why }]),
    );
  },
);

test("the heartbeat is sent once a minute, fails visibly, and stops without a quorum", async () => {
  const untilIssues = (count: number) => vi.waitFor(() => expect(notifier.issues).toHaveLength(count));
  respond = (_request, response) => response.writeHead(404).end(TOKEN);
  await configure("heartbeat");
  await untilIssues(1);
  expect(JSON.stringify([notifier.issues, api.log.lines])).not.toContain(TOKEN);
  respond = (_request, response) => response.end();
  await api.clock.advance(55_000);
  api.clock.advanceSync(5000);
  await untilIssues(0);
  api.registry.quorum = false;
  await api.clock.advance(180_000);
  await notifier.test();
  expect(requests.map(({ method }) => method)).toEqual(["GET", "GET", "GET"]);
});

test("a rehearsal calls no URL", async () => {
  const { state } = api.registry;
  state.cluster = { ...(state.cluster ?? expect.unreachable()), rehearsal: { started: [] } };
  for (const channel of ["webhook", "heartbeat"]) expect((await configure(channel)).statusCode).toBe(200);
  await api.clock.advance(120_000);
  expect([(await send("POST", "notifications/test")).body, requests]).toEqual([
    expect.stringContaining("rehearsal"),
    [],
  ]);
});

test("a setting takes only the name of an existing secret, whose removal then warns", async () => {
  const set = async (value: string) =>
    (await send("PATCH", "settings", { settings: { "notify.webhook_secret": value } })).body;
  expect(await set(urlOf())).toContain("is not the name of a secret");
  expect(await set("chat")).toContain("muster secrets set chat");
  await configure("webhook");
  const removal = await send("DELETE", "dry-run/muster/v1/secrets/webhook");
  expect(removal.body).toContain("That breaks the setting notify.webhook_secret");
  expect(JSON.stringify(api.log.lines)).not.toContain(TOKEN);
});
