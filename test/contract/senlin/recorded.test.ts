import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { Clustering, PROFILE } from "./clustering.ts";
import recorded from "./recorded.json" with { type: "json" };

// Goal: this API refuses what a real Senlin 14.0.0 did, in the same words, and its answers have the same form, save where docs/api/senlin.md says
// otherwise.
// Method: the recorded requests are put to an agent with a cluster of one node, as the original had.

interface RecordedError {
  readonly request: string;
  readonly version: string | null;
  readonly body?: unknown;
  readonly status: number;
  readonly type?: string;
  readonly message?: string;
}

let api: Clustering;
/** The cluster of the recordings' paths. */
let cluster: string;

beforeAll(async () => {
  api = await Clustering.started();
  await api.must("POST", "/v1/profiles", { profile: { name: "mp", spec: PROFILE } });
  await api.must("POST", "/v1/profiles", { profile: { name: "p2", spec: PROFILE } });
  const made = await api.must<{ cluster: { id: string } }>("POST", "/v1/clusters", {
    cluster: { name: "k3", profile_id: "mp", min_size: 1 },
  });
  cluster = made.cluster.id;
  const deletion = { type: "senlin.policy.deletion", version: "1.0", properties: {} };
  await api.must("POST", "/v1/policies", { policy: { name: "d1", spec: deletion } });
});
afterAll(() => api[Symbol.asyncDispose]());

/** What the recording says of states that this agent is not in: they have tests of their own. */
const ELSEWHERE =
  /cooldown|already locked|conflicts with|is in status|still referenced|still attached|Authentication required|Multiple results|greater than the cluster's|not members|to be replaced|is not attached|NovaClient|Notifying non-message|not authorized/;
/** Requests that are answered in another way: "Differences" of docs/api/senlin.md. */
const DIFFERENT =
  /attach_policy|GET \/v1\/clusters\/ |attrs\/ |webhooks|^GET \/clusters|"\{|GET \/v2|clusters\/ |0\.9$/;

/** Its body did not reach the original. */
const LOST = '{"profile":{"name":"mp","spec"';

const errors = (recorded.errors as readonly RecordedError[]).filter((one) => {
  const text = `${one.request} ${JSON.stringify(one.body)} ${one.version}`;
  return (
    one.status !== 401 && !text.includes(LOST) && !ELSEWHERE.test(one.message ?? "") && !DIFFERENT.test(text)
  );
});

function titleOf({ request, version, body }: RecordedError): string {
  return [request, version, body === undefined ? "" : JSON.stringify(body).slice(0, 120)].join(" ");
}

describe("refuses as recorded", () => {
  test.each(errors.map((one) => [titleOf(one), one] as const))("%s", async (_title, one) => {
    const [method = "", path = ""] = one.request.split(" ");
    const isMissing = one.message?.includes("00000000") === true;
    const own = path.replace("<uuid>", isMissing ? "00000000-0000-0000-0000-000000000000" : cluster);
    const answer = await api.ask(method as "GET", own, one.body, { version: one.version });
    // What the original crashed at is the request's fault here.
    const status = one.status === 500 ? 400 : one.status;
    const { error } = answer.json<{ error?: { message: string; type: string } }>();
    expect([answer.statusCode, masked(error?.message)]).toEqual([status, masked(one.message)]);
    if (one.status !== 500) expect(error?.type).toBe(one.type);
  });
});

/** Ids are drawn anew. */
function masked(message: string | undefined): string | undefined {
  return message?.replaceAll(/[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}/g, "<uuid>");
}
