import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { Command } from "commander";
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";

import { bootstrapCommands } from "#agent/cli/setup/bootstrap-commands.ts";
import { CliError } from "#agent/cli/client/api-client.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

// Checks each command's request and output against a fake agent that accepts everything. Spawning is slow, so only
// process-level behaviour is tested in a child process.

interface RecordedRequest {
  readonly line: string;
  readonly login: string | null;
  readonly body: unknown;
}

const MUSTER = new URL("../../../../agent/muster.js", import.meta.url).pathname;
const dir = mkdtempSync(join(tmpdir(), "muster-cli-commands-"));
let server: Server;
let url: string;
let requests: RecordedRequest[];
let outcome: object;

beforeAll(async () => {
  writeFileSync(join(dir, "password"), "geheim ä\n");
  writeFileSync(join(dir, "token"), "mt1.\r\nabc\r\n");
  writeFileSync(join(dir, "empty"), "\n");
  writeFileSync(join(dir, "blanks"), " geheim  \r\n   \r\n");
  server = createServer((request, response) => void handleRequest(request, response));
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
});
beforeEach(() => {
  requests = [];
  outcome = { state: "completed", steps: [{ name: "preflight", state: "done" }] };
});
afterAll(() => {
  server.close();
  rmSync(dir, { recursive: true });
});

async function handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const sent = await text(request);
  const { method, headers } = request;
  const login = headers.authorization?.replace("Basic ", "") ?? null;
  requests.push({
    line: `${method} ${request.url}`,
    login: login === null ? null : Buffer.from(login, "base64").toString(),
    body: sent === "" ? null : JSON.parse(sent),
  });
  response.end(method === "POST" ? undefined : JSON.stringify({ bootstrap_status: outcome }));
}

/** Runs a CLI command in-process. `err` is the error message it would print. */
async function muster(argv: readonly string[], at = url): Promise<{ out: string; err: string | null }> {
  const program = new Command();
  bootstrapCommands(program);
  let out = "";
  const write = vi.spyOn(process.stdout, "write").mockImplementation((chunk) => {
    out += String(chunk);
    return true;
  });
  try {
    await program.parseAsync([...argv, "--url", at], { from: "user" });
    return { out, err: null };
  } catch (error) {
    if (!(error instanceof CliError)) throw error;
    return { out, err: error.message };
  } finally {
    write.mockRestore();
  }
}

/** Runs a CLI command in a child process. */
async function musterProcess(argv: readonly string[], input: string) {
  const child = spawn(process.execPath, [MUSTER, ...argv, "--url", url], { cwd: dir });
  child.stdin.end(input);
  const [out, err, [code]] = await Promise.all([
    text(child.stdout),
    text(child.stderr),
    once(child, "close"),
  ]);
  return { out, err, code: code as number };
}

const file = (name: string): string => join(dir, name);
const ADMIN = ["--admin", "me@example.com", "--admin-password-file", file("password")] as const;
const credentials = { username: "me@example.com", password: "geheim ä" };

describe("the request that a command makes", () => {
  test.each<[string, readonly string[], string, object]>([
    [
      "create",
      ["create", "my.cluster", ...ADMIN],
      "create_cluster",
      {
        cluster: { name: "my.cluster" },
        credentials,
        node: { identity: {} },
      },
    ],
    [
      "create rack-aware",
      ["create", "my.cluster", ...ADMIN, "--rack-id", "a", "--rack-aware"],
      "create_cluster",
      {
        cluster: { name: "my.cluster" },
        credentials,
        node: { identity: { rack_id: "a" } },
        policy: { rack_aware: true },
      },
    ],
    [
      "join",
      ["join", "10.0.0.1", "10.0.0.2:9543", ...ADMIN, "--rack-id", "b"],
      "join_cluster",
      {
        cluster: { nodes: ["10.0.0.1", "10.0.0.2:9543"] },
        credentials,
        node: { identity: { rack_id: "b" } },
      },
    ],
    [
      "replace a member",
      ["join", "10.0.0.1", ...ADMIN, "--uid", "2", "--override-rack-id"],
      "join_cluster",
      {
        cluster: { nodes: ["10.0.0.1"] },
        credentials,
        node: { identity: { uid: 2, override_rack_id: true } },
      },
    ],
    [
      "join by token",
      ["join", "--token-file", file("token")],
      "join_cluster",
      {
        cluster: { nodes: [] },
        credentials: { token: "mt1.abc" },
        node: { identity: {} },
      },
    ],
    ["recover", ["recover"], "recover_cluster", { cluster: { nodes: [] }, node: { identity: {} } }],
    [
      "recover from a file",
      ["recover", "--file", "x.backup", "--uid", "1", "10.0.0.2", ...ADMIN],
      "recover_cluster",
      {
        cluster: { nodes: ["10.0.0.2"] },
        credentials,
        recovery_filename: "x.backup",
        node: { identity: { uid: 1 } },
      },
    ],
  ])("%s", async (_what, argv, action, body) => {
    expect(await muster(argv)).toEqual({
      err: null,
      out: "checking this host: done\nthis host is in the cluster\n",
    });
    expect(requests.map(({ line }) => line)).toEqual([
      `POST /v1/bootstrap/${action}`,
      "GET /v1/bootstrap?wait=1s&state=initiated",
    ]);
    expect(requests[0]?.body).toEqual(body);
  });

  test("authenticates as `--user`, falling back to `--admin`", async () => {
    await muster(["join", "h", ...ADMIN, "--user", "u", "--password-file", file("password")]);
    expect(requests.map(({ login }) => login)).toEqual(["u:geheim ä", "u:geheim ä"]);
    requests = [];
    // A host ignores credentials until it joins a cluster, and requires them afterwards.
    await muster(["join", "h", ...ADMIN]);
    expect(requests.map(({ login }) => login)).toEqual([
      "me@example.com:geheim ä",
      "me@example.com:geheim ä",
    ]);
    requests = [];
    await muster(["join", "--token-file", file("token")]);
    expect(requests.map(({ login }) => login)).toEqual([null, null]);
  });

  test("strips the line ending from a password but keeps surrounding spaces", async () => {
    await muster(["join", "h", "--admin", "me", "--admin-password-file", file("blanks")]);
    expect(requests[0]?.body).toMatchObject({ credentials: { password: " geheim  " } });
    expect(requests.map(({ login }) => login)).toEqual(["me: geheim  ", "me: geheim  "]);
  });
});

describe("an agent with an untrusted certificate", () => {
  const LOGIN = ["--user", "me", "--password-file", file("password")] as const;

  test.each([
    [
      "self-signed",
      false,
      "the server certificate is self-signed; trust it with --ca FILE, or skip verification with --insecure",
    ],
    [
      "signed by an unknown CA",
      true,
      "the server certificate was issued by an untrusted CA; trust the CA with --ca FILE, or skip verification with --insecure",
    ],
  ])("%s: gets no request without `--insecure`", async (_whose, byAuthority, refusal) => {
    const issuer = byAuthority ? { issuer: await issueTestCertificate({ name: "somebody", ca: true }) } : {};
    const { certificate, key } = await issueTestCertificate({ name: "localhost", ...issuer });
    const agent = createTlsServer({ cert: certificate, key }, (request, response) => {
      void handleRequest(request, response);
    });
    agent.listen(0, "127.0.0.1");
    await once(agent, "listening");
    try {
      const at = `https://127.0.0.1:${(agent.address() as AddressInfo).port}`;
      expect(await muster(["bootstrap", ...LOGIN], at)).toEqual({
        out: "",
        err: `cannot reach ${at}: ${refusal}`,
      });
      expect(requests).toEqual([]);
      expect(await muster(["bootstrap", ...LOGIN, "--insecure"], at)).toMatchObject({ err: null });
      expect(requests.map(({ login }) => login)).toEqual(["me:geheim ä"]);
    } finally {
      agent.close();
    }
  });
});

describe("output", () => {
  test("a failed attempt exits with 1 and prints the error code and message", async () => {
    outcome = {
      state: "error",
      error_code: "access_denied",
      error_details: { message: "the cluster refused the credentials" },
    };
    const sentence = "access_denied: the cluster refused the credentials";
    const plain = await musterProcess(["join", "--token-file", "-"], "mt1.xyz\n");
    expect(plain).toEqual({ code: 1, out: "", err: `muster: ${sentence}\n` });
    expect(requests[0]?.body).toMatchObject({ credentials: { token: "mt1.xyz" } });
    const json = await muster(["join", "h", ...ADMIN, "--json"]);
    expect([json.err, JSON.parse(json.out)]).toEqual([sentence, { bootstrap_status: outcome }]);
  });

  test.each([
    [["create", "c"], "a cluster needs an administrator; specify --admin and --admin-password-file"],
    [["create", "c", "--admin", "a"], "--admin and --admin-password-file must be used together"],
    [
      ["join", "h"],
      "specify either a join token (run `muster token create` on a member), or --admin and --admin-password-file",
    ],
    [
      ["join", "--token-file", file("token"), ...ADMIN],
      "specify either a join token (run `muster token create` on a member), or --admin and --admin-password-file",
    ],
    [["join", ...ADMIN], "specify the address of a cluster member to join through"],
    [["join", "--token-file", file("empty")], `${file("empty")} is empty`],
    [["join", "--token-file", file("nowhere")], `${file("nowhere")} cannot be read: no such file`],
    [["recover", "--user", "u"], "--user and --password-file must be used together"],
  ])("%j fails without a request: %s", async (argv, sentence) => {
    expect([await muster(argv), requests]).toEqual([{ out: "", err: sentence }, []]);
  });
});

test("connection options may precede a subcommand that supports them", async () => {
  const login = ["--user", "me", "--password-file", file("password")];
  const run = async (...argv: readonly string[]) => {
    const child = spawn(process.execPath, [MUSTER, ...argv], { stdio: ["ignore", "ignore", "pipe"] });
    return text(child.stderr);
  };
  await run("--url", url, ...login, "recover");
  expect(requests[0]).toMatchObject({ line: "POST /v1/bootstrap/recover_cluster", login: "me:geheim ä" });
  expect(await run("--url", url, "dev")).toBe("error: unknown option '--url'\n");
});
