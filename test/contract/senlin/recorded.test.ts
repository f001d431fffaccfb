import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";
import recorded from "./recorded.json" with { type: "json" };

// Checks that errors match a real Senlin 14.0.0 in format and wording, except as listed in docs/reference/api/senlin.md. Recorded
// requests are replayed against a one-node cluster, as in the recording.

interface RecordedError {
  readonly request: string;
  readonly version: string | null;
  readonly body?: unknown;
  readonly status: number;
  readonly type?: string;
  readonly message?: string;
}

let api: SenlinFixture;
/** Id of the cluster substituted into recorded paths. */
let cluster: string;

beforeAll(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "mp", spec: PROFILE } });
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p2", spec: PROFILE } });
  const made = await api.requestOk<{ cluster: { id: string } }>("POST", "/v1/clusters", {
    cluster: { name: "k3", profile_id: "mp", min_size: 1 },
  });
  cluster = made.cluster.id;
  const deletion = { type: "senlin.policy.deletion", version: "1.0", properties: {} };
  await api.requestOk("POST", "/v1/policies", { policy: { name: "d1", spec: deletion } });
});
afterAll(() => api[Symbol.asyncDispose]());

/** Recorded errors that need state this fixture lacks; separate tests cover them. */
const TESTED_ELSEWHERE =
  /cooldown|already locked|conflicts with|is in status|still referenced|still attached|Authentication required|Multiple results|greater than the cluster's|not members|to be replaced|is not attached|NovaClient|Notifying non-message|not authorized/;
/** Requests whose responses deliberately differ from Senlin's. See "Differences" in docs/reference/api/senlin.md. */
const INTENDED_DIFFERENCES =
  /attach_policy|GET \/v1\/clusters\/ |attrs\/ |webhooks|^GET \/clusters|"\{|GET \/v2|clusters\/ |0\.9$/;

/** Identifies a recorded request whose body never reached Senlin. */
const UNDELIVERED_BODY = '{"profile":{"name":"mp","spec"';

const errors = (recorded.errors as readonly RecordedError[]).filter((one) => {
  const text = `${one.request} ${JSON.stringify(one.body)} ${one.version}`;
  return (
    one.status !== 401 &&
    !text.includes(UNDELIVERED_BODY) &&
    !TESTED_ELSEWHERE.test(one.message ?? "") &&
    !INTENDED_DIFFERENCES.test(text)
  );
});

function titleOf({ request, version, body }: RecordedError): string {
  return [request, version, body === undefined ? "" : JSON.stringify(body).slice(0, 120)].join(" ");
}

describe("returns the recorded errors", () => {
  test.each(errors.map((one) => [titleOf(one), one] as const))("%s", async (_title, one) => {
    const [method = "", path = ""] = one.request.split(" ");
    const isMissing = one.message?.includes("00000000") === true;
    const own = path.replace("<uuid>", isMissing ? "00000000-0000-0000-0000-000000000000" : cluster);
    const response = await api.request(method as "GET", own, one.body, { version: one.version });
    // Requests that crashed Senlin with 500 return 400 in muster.
    const status = one.status === 500 ? 400 : one.status;
    const { error } = response.json<{ error?: { message: string; type: string } }>();
    expect([response.statusCode, masked(error?.message)]).toEqual([status, masked(one.message)]);
    if (one.status !== 500) expect(error?.type).toBe(one.type);
  });
});

/** Replaces UUIDs, which differ in every run, with a placeholder. */
function masked(message: string | undefined): string | undefined {
  return message?.replaceAll(/[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}/g, "<uuid>");
}
