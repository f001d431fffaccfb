import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import {
  failureOf,
  outcomeText,
  previewRecovery,
  formatRecoveryPreview,
  readBootstrap,
  runBootstrap,
  formatBootstrapProgress,
  stepText,
} from "#agent/cli/setup/bootstrap-client.ts";
import type { Target } from "#agent/cli/client/api-client.ts";

// The fake agent records each request and returns the next response queued by the test.

interface RecordedRequest {
  readonly line: string;
  readonly body: unknown;
  readonly login: string | undefined;
}
type QueuedResponse = readonly [status: number, body?: object];

let server: Server;
let target: Target;
let requests: RecordedRequest[];
let responses: QueuedResponse[];

beforeEach(async () => {
  requests = [];
  responses = [];
  server = createServer((request, response) => void handleRequest(request, response));
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  target = { url: `http://127.0.0.1:${port}`, credentials: null, insecure: false };
});
afterEach(() => server.close());

async function handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const body = request.method === "POST" ? await json(request) : null;
  requests.push({ line: `${request.method} ${request.url}`, body, login: request.headers.authorization });
  const [status, responseBody] = responses.shift() ?? [500, {}];
  response.writeHead(status).end(responseBody === undefined ? undefined : JSON.stringify(responseBody));
}

const status = (state: string, more: object = {}): QueuedResponse => [
  200,
  { bootstrap_status: { state, ...more }, local_node_info: { uid: state === "completed" ? 3 : null } },
];
const step = (name: string, state: string) => ({ name, state, start_time: "2026-11-21T19:50:08Z" });

describe("a bootstrap", () => {
  test("is polled to completion, reporting each step's start and end once", async () => {
    const [preflight, contact] = [step("preflight", "done"), step("contact", "running")];
    responses.push(
      [200],
      status("initiated"),
      status("joining_cluster", { steps: [step("preflight", "running")] }),
      status("joining_cluster", { steps: [preflight, contact] }),
      status("joining_cluster", { steps: [preflight, contact] }),
      status("completed", { steps: [preflight, step("contact", "done")] }),
    );
    const progress: string[] = [];
    const end = await runBootstrap(target, "join_cluster", { a: 1 }, (update) =>
      progress.push(stepText(update)),
    );
    expect(progress).toEqual([
      "checking this host …",
      "checking this host: done",
      "contacting the cluster …",
      "contacting the cluster: done",
    ]);
    expect([failureOf(end), outcomeText(end)]).toEqual([null, "this host is in the cluster with uid 3"]);
    expect(requests[0]).toMatchObject({ line: "POST /v1/bootstrap/join_cluster", body: { a: 1 } });
    // Each long poll passes the last known state, so a change between polls is not missed.
    expect(requests.slice(1).map(({ line }) => line)).toEqual([
      "GET /v1/bootstrap?wait=1s&state=initiated",
      "GET /v1/bootstrap?wait=1s&state=initiated",
      "GET /v1/bootstrap?wait=1s&state=joining_cluster",
      "GET /v1/bootstrap?wait=1s&state=joining_cluster",
      "GET /v1/bootstrap?wait=1s&state=joining_cluster",
    ]);
  });

  test("is fetched again for steps and uid if it completes during an unauthenticated poll", async () => {
    const bare: QueuedResponse = [200, { bootstrap_status: { state: "completed" } }];
    const whole = status("completed", { steps: [step("preflight", "done"), step("contact", "done")] });
    responses.push([200], bare, whole);
    const progress: string[] = [];
    const end = await runBootstrap(target, "join_cluster", {}, (update) => progress.push(stepText(update)));
    expect(progress).toEqual(["checking this host: done", "contacting the cluster: done"]);
    expect(outcomeText(end)).toBe("this host is in the cluster with uid 3");
    expect(requests.at(-1)?.line).toBe("GET /v1/bootstrap");

    // The extra status request can fail, e.g. after a token join where the CLI has no credentials.
    for (const refused of [401, 503]) {
      responses.push([200], bare, [refused, { error_code: "unauthenticated" }]);
      const known = await runBootstrap(target, "join_cluster", {}, () => undefined);
      expect(outcomeText(known)).toBe("this host is in the cluster");
    }
  });

  test("that fails reports its error code and message", async () => {
    const details = { message: "give node.identity.rack_id", current_rack_ids: ["a"] };
    responses.push([200], status("error", { error_code: "rack_id_required", error_details: details }));
    const end = await runBootstrap(target, "join_cluster", {}, () => undefined);
    expect(failureOf(end)).toBe("rack_id_required: give node.identity.rack_id");
    expect(formatBootstrapProgress(end)).toBe("error (rack_id_required: give node.identity.rack_id)");
  });

  test("that finds a degraded cluster suggests `--uid`", async () => {
    const details = { message: "the cluster is degraded", failed_nodes: [{ uid: 2 }], replace_candidate: 2 };
    responses.push([200], status("error", { error_code: "repair_required", error_details: details }));
    const end = await runBootstrap(target, "join_cluster", {}, () => undefined);
    expect(failureOf(end)).toBe("repair_required: the cluster is degraded (use --uid 2)");
  });

  test("that is rejected reports the agent's message", async () => {
    const run = () => runBootstrap(target, "create_cluster", {}, () => undefined);
    responses.push([
      409,
      { error_code: "already_in_cluster", description: "this node is already part of a cluster" },
    ]);
    await expect(run()).rejects.toThrow("already_in_cluster: this node is already part of a cluster");
    responses.push([
      400,
      { error_code: "config_error", error_details: { message: "cluster.name: is required" } },
    ]);
    await expect(run()).rejects.toThrow("config_error: cluster.name: is required");
    responses.push([502]);
    await expect(run()).rejects.toThrow("the agent returned HTTP 502");
  });

  test("counts as complete once the host requires credentials", async () => {
    responses.push([200], status("joining_cluster"), [401, {}]);
    const end = await runBootstrap(target, "join_cluster", {}, () => undefined);
    expect([end, failureOf(end), outcomeText(end)]).toEqual([
      null,
      null,
      "this host is in a cluster and now requires credentials",
    ]);
  });

  test("is printed with its steps, including states from newer versions", async () => {
    const steps = [
      { ...step("preflight", "done"), end_time: "2026-11-21T19:50:09Z" },
      step("dance", "resting"),
    ];
    responses.push(status("waltzing", { steps, something: "new" }));
    expect(formatBootstrapProgress(await readBootstrap(target)).split("\n")).toEqual([
      "waltzing",
      "",
      "STEP       STATE    STARTED               ENDED",
      "preflight  done     2026-11-21T19:50:08Z  2026-11-21T19:50:09Z",
      "dance      resting  2026-11-21T19:50:08Z  -",
    ]);
    expect(requests.map(({ line }) => line)).toEqual(["GET /v1/bootstrap"]);
    responses.push(status("idle", { reason: "this host left its cluster" }));
    expect(formatBootstrapProgress(await readBootstrap(target))).toBe("idle (this host left its cluster)");
    responses.push([200, { state: "idle" }]);
    await expect(readBootstrap(target)).rejects.toThrow(/unexpected format/);
  });
});

describe("a recovery plan", () => {
  const own = {
    source: "store",
    where: "host-1",
    cluster_id: "cluster-1",
    cluster_name: "my.cluster",
    incarnation: 1,
    term: 4,
    index: 90,
    time: "2026-11-21T19:00:00Z",
    age_ms: 61_000,
  };
  const better = { ...own, source: "agent", where: "10.0.0.2:9443", index: 95, age_ms: null };

  test("lists the copies, the chosen one marked, and everything that may be lost", async () => {
    const outline = {
      candidates: [better, own],
      chosen: better,
      incarnation: 2,
      uid: 1,
      rejoin: [
        { uid: 2, name: "host-2" },
        { uid: 3, name: "host-3" },
      ],
      unreachable: [{ address: "10.0.0.3:9443", cause: "refused" }],
      losses: ["what only host-3 had is lost"],
    };
    responses.push([200, outline]);
    const body = { cluster: { nodes: ["10.0.0.2", "10.0.0.3"] } };
    expect(formatRecoveryPreview(await previewRecovery(target, body)).split("\n")).toEqual([
      "   SOURCE  LOCATION       INCARNATION  TERM  INDEX  LAST CHANGE           AGE",
      "*  agent   10.0.0.2:9443  1            4     95     2026-11-21T19:00:00Z  -",
      "   store   host-1         1            4     90     2026-11-21T19:00:00Z  61 s",
      "",
      "This host (uid 1) would recover cluster my.cluster as incarnation 2. Nothing has been changed.",
      "These hosts would have to rejoin, each with its previous uid: host-2 (--uid 2), host-3 (--uid 3)",
      "Could not query 10.0.0.3:9443: refused",
      "May be lost: what only host-3 had is lost",
    ]);
    expect(requests).toMatchObject([{ line: "POST /v1/bootstrap/validate/recover_cluster", body }]);
  });

  test("reports why the dry run failed", async () => {
    const error_details = { field: "action", message: "action: host-2 answers and has a leader" };
    const bootstrap_status = { state: "error", error_code: "config_error", error_details };
    responses.push([406, { error_code: "config_error", description: "…", error_details, bootstrap_status }]);
    await expect(previewRecovery(target, {})).rejects.toThrow(
      "config_error: action: host-2 answers and has a leader",
    );
  });
});
