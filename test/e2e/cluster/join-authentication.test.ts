import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { decodeToken } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import { AUTH, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { membersOf, untilSettled } from "./cluster-helpers.ts";

// Tests joining by password, by token and by client certificate. Agents must log no secrets, even at trace level.

let fleet: TestFleet;
beforeEach(async () => {
  fleet = await TestFleet.create();
});
afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

const TRACE_LOGGING = { MUSTER_LOG_LEVEL: "trace" };

async function createCluster(prepare: (agent: AgentProcess) => Promise<void> = async () => undefined) {
  const agent = await fleet.add(TRACE_LOGGING);
  await prepare(agent);
  await agent.start();
  await agent.create();
  await agent.untilState("completed");
  return agent;
}

async function startIdleAgent(): Promise<AgentProcess> {
  const agent = await fleet.add(TRACE_LOGGING);
  await agent.start();
  return agent;
}

async function newToken(agent: AgentProcess): Promise<{ readonly id: string; readonly token: string }> {
  const made = await agent.post("/muster/v1/tokens", { ttl_s: 600, note: "for a test" });
  expect(made.status).toBe(201);
  return made.json as { id: string; token: string };
}

function joinWith(agent: AgentProcess, credentials: object, nodes: readonly AgentProcess[] = []) {
  return agent.call("/v1/bootstrap/join_cluster", {
    method: "POST",
    body: {
      action: "join_cluster",
      cluster: { nodes: nodes.map(({ address, apiPort }) => `${address}:${apiPort}`) },
      credentials,
    },
  });
}

/** Waits for the join to fail and returns the bootstrap status. */
async function untilJoinFails(
  agent: AgentProcess,
): Promise<{ error_code: string; error_details: { message: string } }> {
  const response = await agent.untilState("error");
  return response.json.bootstrap_status as never;
}

test("a wrong password ends in access_denied, and the joiner can try again", async () => {
  const [first, second] = (await fleet.startCluster(2)) as [AgentProcess, AgentProcess];
  const joiner = await startIdleAgent();
  await untilSettled([first, second]);
  expect((await joiner.join([first], { username: "admin@example.com", password: "wrong" })).status).toBe(200);
  const failed = await joiner.untilState("error");
  expect(failed.json.bootstrap_status.error_code).toBe("access_denied");
  await second.until("has the refusal in its audit", async () =>
    /"mesh"[^}]*"login.refused"/.test((await second.get("/muster/v1/audit")).text),
  );

  expect((await joiner.join([second])).status).toBe(200);
  await joiner.untilState("completed");
  const uid = (await joiner.get("/v1/bootstrap")).json.local_node_info.uid;
  expect(uid).toBe(3);
});

test("an unreachable node fails with connect_error and the address tried", async () => {
  const lonely = await fleet.add();
  await lonely.start();
  const unstarted = await fleet.add();
  expect((await lonely.join([unstarted])).status).toBe(200);
  const failed = await lonely.untilState("error");
  expect(failed.json.bootstrap_status.error_code).toBe("connect_error");
  expect(failed.text).toContain(unstarted.address);
  await lonely.stop();
});

test("a join token admits only one host and is never logged", async () => {
  const first = await createCluster();
  const { id, token } = await newToken(first);
  const [second, third] = [await startIdleAgent(), await startIdleAgent()];

  const dryRun = await second.call("/v1/bootstrap/validate/join_cluster", {
    method: "POST",
    body: { action: "join_cluster", cluster: { nodes: [] }, credentials: { token } },
  });
  expect([dryRun.status, dryRun.text]).toEqual([200, expect.anything()]);
  expect(await membersOf(first)).toHaveLength(1);

  expect((await joinWith(second, { token })).status).toBe(200);
  await second.untilState("completed");
  expect((await membersOf(second)).map(({ name }) => name)).toEqual(["host-1", "host-2"]);

  expect((await joinWith(third, { token })).status).toBe(200);
  expect(await untilJoinFails(third)).toMatchObject({
    error_code: "access_denied",
    error_details: { message: "this join token was already used by host-2; each host needs its own token" },
  });

  const list = (await second.get("/muster/v1/tokens")).json;
  expect(list.tokens).toEqual([
    expect.objectContaining({
      id,
      state: "used",
      note: "for a test",
      used_by: expect.objectContaining({ name: "host-2" }),
    }),
  ]);
  const another = await newToken(second);
  expect((await first.call(`/muster/v1/tokens/${another.id}`, { method: "DELETE", auth: AUTH })).status).toBe(
    204,
  );
  expect((await joinWith(third, { token: another.token })).status).toBe(200);
  expect(await untilJoinFails(third)).toMatchObject({
    error_code: "access_denied",
    error_details: { message: expect.stringContaining("may have been revoked") },
  });

  for (const agent of [first, second, third]) {
    expect(agent.output.length).toBeGreaterThan(1000);
    for (const text of [token, another.token]) {
      const { secret } = decodeToken(text);
      for (const hidden of [text, text.slice(8, 80), secret]) expect(agent.output).not.toContain(hidden);
    }
  }
});

test("an administrator's certificate admits a host through an agent certified by the same CA", async () => {
  const root = await issueTestCertificate({ name: "root", ca: true });
  const admin = await issueTestCertificate({ name: "admin@example.com", issuer: root, keys: "rsa" });
  const untrusted = await issueTestCertificate({
    name: "admin@example.com",
    issuer: await issueTestCertificate({ name: "other", ca: true }),
  });
  const first = await createCluster(async (agent) => {
    const served = await issueTestCertificate({ name: agent.name, issuer: root, hosts: [agent.address] });
    await mkdir(agent.dir, { recursive: true });
    await writeFile(join(agent.dir, "api-certificate.pem"), served.certificate);
    await writeFile(join(agent.dir, "api-key.pem"), served.key, { mode: 0o600 });
  });
  const second = await startIdleAgent();
  const certCredentials = {
    client_cert: admin.certificate,
    client_key: admin.key,
    trusted_ca: root.certificate,
  };

  await joinWith(second, certCredentials, [first]);
  expect(await untilJoinFails(second)).toMatchObject({
    error_code: "access_denied",
    error_details: { message: expect.stringContaining("has no trusted CA for client certificates") },
  });

  const trusting = { method: "PUT", body: { mtls_trusted_ca: root.certificate }, auth: AUTH };
  expect((await first.call("/v1/cluster", trusting)).status).toBe(200);
  await joinWith(
    second,
    { ...certCredentials, client_cert: untrusted.certificate, client_key: untrusted.key },
    [first],
  );
  expect(await untilJoinFails(second)).toMatchObject({
    error_code: "access_denied",
    error_details: { message: expect.stringContaining("not issued by a CA that the cluster trusts") },
  });

  await joinWith(second, certCredentials, [first]);
  await second.untilState("completed");
  expect(await membersOf(first)).toHaveLength(2);

  // The second agent's certificate is not from `trusted_ca`, so a join through that agent fails.
  const third = await startIdleAgent();
  await joinWith(third, certCredentials, [second]);
  expect(await untilJoinFails(third)).toMatchObject({
    error_code: "connect_error",
    error_details: {
      tried: [{ cause: "the server's certificate is not signed by credentials.trusted_ca" }],
    },
  });

  const [, line = ""] = admin.key.split("\n");
  for (const agent of [first, second, third]) expect(agent.output).not.toContain(line);
});

test("old and new agents admit each other by certificate, and CA path length limits are enforced", async () => {
  await using released = await ReleasedAgent.unpack("0.6.0");
  const root = await issueTestCertificate({ name: "root", ca: true });
  const admin = await issueTestCertificate({ name: "admin@example.com", issuer: root });
  const last = await issueTestCertificate({ name: "last", ca: true, issuer: root, pathLength: 0 });
  const below = await issueTestCertificate({ name: "below", ca: true, issuer: last });
  const usurper = await issueTestCertificate({ name: "admin@example.com", issuer: below });
  const certCredentials = { client_cert: admin.certificate, client_key: admin.key };
  const first = await createCluster(async (agent) => {
    agent.main = released.main;
  });
  const trusting = { method: "PUT", body: { mtls_trusted_ca: root.certificate }, auth: AUTH };
  expect((await first.call("/v1/cluster", trusting)).status).toBe(200);

  const second = await startIdleAgent();
  await joinWith(second, certCredentials, [first]);
  const { bootstrap_status: status } = (await second.untilState("completed")).json;
  expect(status.reason).toContain("the cluster's identity was not verified");

  const third = await fleet.add(TRACE_LOGGING);
  third.main = released.main;
  await third.start();
  const client_cert = usurper.certificate + below.certificate + last.certificate;
  await joinWith(third, { client_cert, client_key: usurper.key }, [second]);
  expect(await untilJoinFails(third)).toMatchObject({
    error_code: "access_denied",
    error_details: { message: expect.stringContaining("pathlen") },
  });
  await joinWith(third, certCredentials, [second]);
  await third.untilState("completed");
  expect(await membersOf(second)).toHaveLength(3);
});
