import { createServer, type Server } from "node:http";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer as createNetServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { call, callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { listMembers, membersTable } from "#agent/cli/client/members-client.ts";
import { HTTP_RESPONSE_BYTES_MAX } from "#shared/lib/limits.ts";

const dir = mkdtempSync(join(tmpdir(), "muster-cli-"));
const MEMBER = {
  name: "host-1",
  uid: 1,
  peer: "12D3",
  uuid: "6f1c4e0e-2f0c-4b8e-9a51-0c7a4a0b9a10",
  role: "leader",
  status: "active",
  liveness: "alive",
  addr: "10.0.0.1",
  external_addrs: [],
  api_urls: ["unix:/x", "https://10.0.0.1:9443"],
  mesh_addrs: [],
  rack_id: "a",
  failed_since_ms: 5,
  took_over_at_ms: null,
  etag: null,
  software_version: "0.1.0",
  added_at_ms: 1,
  group: null,
  cores: 4,
  total_memory: 8 * 1024 ** 3,
};

/** Creates a fake agent with canned responses for some paths; other paths echo the request. */
function createFakeAgent(): Server {
  return createServer((request, response) => {
    const responses: Record<string, [number, string]> = {
      "/muster/v1/members": [200, JSON.stringify({ members: [{ ...MEMBER, from_a_newer_version: true }] })],
      "/muster/v1/leave": [
        409,
        '{"error":{"code":"change_refused","message":"cannot do that: why","facts":{}}}',
      ],
      "/muster/v1/secrets": [401, "{}"],
      "/muster/v1/jobs": [503, '{"error":{"message":"no majority"}}'],
      "/no-json": [200, "<html>"],
    };
    const chunks: Buffer[] = [];
    request.on("data", (chunk: Buffer) => chunks.push(chunk));
    request.on("end", () => {
      const { method, headers } = request;
      const echo = { method, auth: headers.authorization ?? null, body: Buffer.concat(chunks).toString() };
      const [status, text] = responses[request.url ?? ""] ?? [200, JSON.stringify(echo)];
      response.writeHead(status).end(text);
    });
  });
}

const servers = [createFakeAgent(), createFakeAgent()] as const;
let overTcp: Target;
const overUnix: Target = { url: `unix:${join(dir, "muster.sock")}`, credentials: null, insecure: false };

beforeAll(async () => {
  await new Promise<void>((up) => servers[0].listen(0, "127.0.0.1", up));
  await new Promise<void>((up) => servers[1].listen(join(dir, "muster.sock"), up));
  const { port } = servers[0].address() as AddressInfo;
  overTcp = { url: `http://127.0.0.1:${port}`, credentials: null, insecure: false };
});

afterAll(() => {
  for (const server of servers) server.close();
  rmSync(dir, { recursive: true });
});

describe("a call", () => {
  test("sends a body and credentials, over TCP and over a unix socket", async () => {
    const credentials = { username: "me@example.com", password: "a:b ü" };
    const auth = `Basic ${Buffer.from("me@example.com:a:b ü").toString("base64")}`;
    for (const target of [overTcp, overUnix]) {
      const { status, json } = await call({ ...target, credentials }, "POST", "/echo", { a: 1 });
      expect([status, json]).toEqual([200, { method: "POST", auth, body: '{"a":1}' }]);
    }
  });

  test("resolves for any status, with null `json` for a non-JSON body", async () => {
    expect(await call(overTcp, "GET", "/muster/v1/jobs")).toMatchObject({ status: 503 });
    expect(await call(overTcp, "GET", "/no-json")).toMatchObject({ status: 200, json: null, text: "<html>" });
  });

  test("rejects an oversized response", async () => {
    const block = Buffer.alloc(1024 * 1024);
    let sent = 0;
    const endless = createServer((_request, response) => {
      const more = (): void => {
        while (!response.destroyed && sent < 2 * HTTP_RESPONSE_BYTES_MAX) {
          sent += block.length;
          if (!response.write(block)) return void response.once("drain", more);
        }
        response.end();
      };
      more();
    });
    await new Promise<void>((up) => endless.listen(0, "127.0.0.1", up));
    const url = `http://127.0.0.1:${(endless.address() as AddressInfo).port}`;
    const outcome = await call({ ...overTcp, url }, "GET", "/").then(
      ({ text }) => `${text.length} characters`,
      (error: unknown) => String(error),
    );
    expect(outcome).toContain("the response exceeds the limit");
    endless.close();
  });

  test("fails on an invalid URL, a missing listener or a closed connection", async () => {
    const nowhere = { ...overUnix, url: `unix:${join(dir, "nobody.sock")}` };
    await expect(call({ ...overTcp, url: "one:9443" }, "GET", "/")).rejects.toThrow(
      "one:9443 is not a valid agent URL; use https:",
    );
    await expect(call(nowhere, "GET", "/")).rejects.toThrow(
      /cannot reach .*nobody\.sock: nothing is listening at that address/,
    );
    const mute = createNetServer((socket) => socket.destroy());
    await new Promise<void>((up) => mute.listen(0, "127.0.0.1", up));
    const url = `http://127.0.0.1:${(mute.address() as AddressInfo).port}`;
    await expect(call({ ...overTcp, url }, "GET", "/")).rejects.toBeInstanceOf(CliError);
    mute.close();
  });
});

describe("a call that must succeed", () => {
  test("explains authentication failures and includes the agent's error", async () => {
    await expect(callApi(overTcp, "GET /secrets")).rejects.toThrow(
      /requires credentials; specify --user and --password-file/,
    );
    const credentials = { username: "me", password: "wrong" };
    await expect(callApi({ ...overTcp, credentials }, "GET /secrets")).rejects.toThrow(
      "does not accept these credentials",
    );
    await expect(callApi(overTcp, "GET /jobs")).rejects.toThrow(
      /returned HTTP 503 for GET \/muster\/v1\/jobs: .*no majority/,
    );
  });
});

describe("a call with a parsed response", () => {
  test("throws the agent's error message unchanged", async () => {
    await expect(callApi(overTcp, "POST /leave")).rejects.toThrow(/^cannot do that: why$/);
  });

  test("sends the route's method and the body", async () => {
    const echo = await callApi(overUnix, "POST /consoles/:session", {
      session: "a.b",
      body: { data: "eA==" },
    });
    expect(echo).toMatchObject({ method: "POST", body: '{"data":"eA=="}' });
  });

  test("refuses a response that does not match the route's schema", async () => {
    await expect(callApi(overUnix, "GET /users")).rejects.toThrow(
      "/muster/v1/users returned a response in an unexpected format",
    );
  });
});

describe("members", () => {
  test("are read from an agent of a newer version, too, and shown as a table", async () => {
    const lines = membersTable(await listMembers(overUnix)).split("\n");
    expect(lines).toEqual([
      "NAME    ROLE    STATUS         RACK  CORES  MEMORY   ADDRESS   URL",
      "host-1  leader  alive, failed  a     4      8.0 GiB  10.0.0.1  https://10.0.0.1:9443",
    ]);
  });

  test("a malformed response is rejected", async () => {
    const odd = createServer((_request, response) => response.end('{"members":[{"name":7}]}'));
    await new Promise<void>((up) => odd.listen(0, "127.0.0.1", up));
    const url = `http://127.0.0.1:${(odd.address() as AddressInfo).port}`;
    await expect(listMembers({ ...overTcp, url })).rejects.toThrow(/unexpected format/);
    odd.close();
  });
});
