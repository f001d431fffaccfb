import { execFile } from "node:child_process";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { makeCertificate } from "#agent/api/tls/generate-certificate.ts";
import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import { validityFrom } from "#shared/model/api-certificate.ts";
import { epochMs } from "#shared/lib/time.ts";
import {
  ADMIN,
  formCluster,
  MUSTER,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

// Tests the cluster CA with three agents: a new one, one with a self-signed certificate from an older version, and one
// with an operator-supplied certificate.

const run = promisify(execFile);
const SOON = { timeout: 60_000, interval: 100 };
let fleet: TestFleet;
let [fresh, older, operated] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];

const pathOf = (name: string) => join(fleet.root, name);
const muster = async (agent: AgentProcess, ...args: string[]) =>
  (await run(process.execPath, [MUSTER, ...args, "--url", `unix:${agent.socketPath}`])).stdout;
/** Rejects unless OpenSSL in strict mode accepts the agent's certificate for the agent's address. */
const verifyCertificate = ({ address, apiPort }: AgentProcess, ca: string) => {
  const checks = ["-verify_return_error", "-x509_strict", "-verify_ip", address, "-CAfile", pathOf(ca)];
  const verification = run("openssl", ["s_client", "-connect", `${address}:${apiPort}`, ...checks]);
  verification.child.stdin?.end();
  return verification;
};
const untilVerified = (ca: string, ...agents: AgentProcess[]) =>
  vi.waitFor(() => Promise.all(agents.map((agent) => verifyCertificate(agent, ca))), SOON);

async function installCertificate(
  agent: AgentProcess,
  copy: string,
  more: { readonly notAfter?: Date } = {},
): Promise<void> {
  const { notBefore, notAfter } = validityFrom(epochMs(Date.now()));
  const { certificate, key } = await makeCertificate({
    commonName: agent.name,
    dnsNames: [],
    addresses: [agent.address],
    notBefore: new Date(notBefore),
    notAfter: new Date(notAfter),
    key: null,
    ...more,
  });
  await mkdir(agent.dir, { recursive: true, mode: 0o700 });
  for (const path of [pathOf(copy), join(agent.dir, "api-certificate.pem")])
    await writeFile(path, certificate);
  await writeFile(join(agent.dir, "api-key.pem"), key, { mode: 0o600 });
}

beforeAll(async () => {
  fleet = await TestFleet.create();
  [fresh, older, operated] = [await fleet.add(), await fleet.add(), await fleet.add()];
  await installCertificate(older, "older.pem");
  await installCertificate(operated, "operated.pem", { notAfter: new Date(Date.now() + 1e10) });
  await Promise.all([fresh, older, operated].map((agent) => agent.start()));
  await formCluster([fresh, older, operated]);
});
afterAll(() => fleet[Symbol.asyncDispose]());

/** Checks that a new cluster has a CA, and keeps self-signed certificates until `muster ca extend`. */
async function extendDefaultCa(): Promise<void> {
  await writeFile(pathOf("ca.pem"), await muster(operated, "ca"));
  await untilVerified("ca.pem", fresh);
  await untilVerified("older.pem", older);
  await expect(verifyCertificate(older, "ca.pem")).rejects.toThrow();
  const listed = async () =>
    ((await fresh.get("/muster/v1/issues")).json as IssueList).issues.filter(({ kind }) =>
      /^(?:certificate|authority)_/.test(kind),
    );
  const expectedIssue = {
    kind: "certificate_self_signed",
    hosts: [older.name],
    command: mentioned("muster ca extend"),
  };
  await expect.poll(listed, SOON).toMatchObject([expectedIssue]);
  expect(await runShellOn(older, expectedIssue.command)).toContain("issues certificates to all hosts");
  await untilVerified("ca.pem", older);
  await expect.poll(listed, SOON).toEqual([]);
}

/** Checks that a custom CA with a chain and name constraints replaces the default, and its key is never exposed. */
async function installCustomCa(): Promise<void> {
  const script = `
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes -keyout root.key -out root.pem -subj /CN=root -addext keyUsage=keyCertSign -addext 'nameConstraints=critical,excluded;DNS:localhost'
    openssl req -newkey rsa:2048 -nodes -keyout own.key -out own.pem -subj '/O=Müller, Söhne/CN=hosts' -CA root.pem -CAkey root.key -addext keyUsage=keyCertSign
    openssl rsa -traditional -in own.key | sed 's/$/\\r/' >saved.key
    cat root.pem own.pem >chain.pem`;
  await run("sh", ["-ec", script], { cwd: fleet.root });
  const set = (certificate: string, key: string) =>
    muster(older, "ca", "set", pathOf(certificate), pathOf(key));
  await expect(set("own.pem", "root.key")).rejects.toThrow("does not match the certificate");
  await expect(set("operated.pem", join(operated.name, "api-key.pem"))).rejects.toThrow(
    "is not a CA certificate",
  );
  await set("chain.pem", "saved.key");
  await untilVerified("root.pem", fresh, older);
  await verifyCertificate(operated, "operated.pem");
  const [, , line = "?"] = (await readFile(pathOf("own.key"), "utf8")).split("\n");
  for (const path of ["authority", "audit", "cluster"])
    expect((await fresh.get(`/muster/v1/${path}`)).text).not.toContain(line);
  const found = await run("grep", ["-rlF", "-e", line, fresh.dir, older.dir]).catch(() => ({ stdout: "" }));
  expect([found.stdout, (fresh.output + older.output).includes(line)]).toEqual(["", false]);
}

test("the default CA is extended to all hosts, then replaced by a custom CA", async () => {
  await extendDefaultCa();
  await installCustomCa();
});

test("the remote CLI needs only the CA file and a login token", async () => {
  const [agent] = (await fleet.startCluster(1)) as [AgentProcess];
  await untilCertified([agent]);
  await writeFile(pathOf("remote-ca.pem"), await muster(agent, "ca"));
  await writeFile(pathOf("password"), ADMIN.password);
  const remote = [MUSTER, "--url", agent.url, "--ca", pathOf("remote-ca.pem")];
  const login = ["--user", ADMIN.username, "--password-file", pathOf("password")];
  const { stdout } = await run(process.execPath, [
    ...remote,
    "users",
    "tokens",
    "create",
    ADMIN.username,
    "--note",
    "test",
    ...login,
  ]);
  await writeFile(pathOf("token"), stdout);
  const env = { ...process.env, MUSTER_LOGIN_TOKEN_FILE: pathOf("token") };
  expect((await run(process.execPath, [...remote, "members"], { env })).stdout).toContain(agent.name);
});
