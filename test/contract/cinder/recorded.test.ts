import { afterEach, beforeEach, describe, expect, test } from "vitest";

import recorded from "./recorded.json" with { type: "json" };
import { CinderFixture } from "./cinder-fixture.ts";

// Checks that responses match a real cinder-api 21.3.1, except as listed in docs/reference/api/cinder.md. Recorded requests are
// replayed in order, since some are writes, against an agent with the same clusters. Whole responses are compared, with
// times and addresses masked.

/** A recorded request and its response. */
interface Recorded {
  readonly request: string;
  readonly version?: string;
  readonly body?: unknown;
  readonly status: number;
  readonly answered_version: string | null;
  readonly vary: string | null;
  readonly answer: unknown;
}

/** Expected cluster names and binaries for the cases under "Differences" in docs/reference/api/cinder.md. */
const INTENDED_DIFFERENCES: ReadonlyMap<
  string,
  { readonly status: number; readonly names: readonly string[] }
> = new Map([
  // Cinder finds `mycluster@lvm` first.
  ["GET /v3/PROJECT/clusters/mycluster", { status: 200, names: ["mycluster cinder-volume"] }],
  // Cinder returns `cinder-volume` regardless of the requested binary.
  [
    "GET /v3/PROJECT/clusters/cluster2?binary=cinder-backup",
    { status: 200, names: ["cluster2 cinder-backup"] },
  ],
  ["GET /v3/clusters/cluster2?binary=cinder-backup", { status: 200, names: ["cluster2 cinder-backup"] }],
  // Cinder compares these filters as strings and finds nothing.
  ["GET /v3/PROJECT/clusters?num_hosts=2", { status: 200, names: ["mycluster@lvm cinder-volume"] }],
  [
    "GET /v3/PROJECT/clusters?num_down_hosts=1",
    {
      status: 200,
      names: ["mycluster@lvm cinder-volume", "cluster2 cinder-volume", "cluster2 cinder-backup"],
    },
  ],
  ["GET /v3/PROJECT/clusters?frozen=true", { status: 200, names: ["cluster2 cinder-volume"] }],
  [
    "GET /v3/clusters/detail?is_up=false&binary=cinder-volume&num_hosts=1&disabled=true&num_down_hosts=1&name=cluster2",
    { status: 200, names: ["cluster2 cinder-volume"] },
  ],
]);

/** Cinder's error when the token's project differs from the path's. Muster accepts any project. */
const PROJECT_MISMATCH_MESSAGE = "Malformed request url";

let volume: CinderFixture;
beforeEach(async () => {
  volume = await CinderFixture.seeded();
});
afterEach(async () => {
  await volume[Symbol.asyncDispose]();
});

const all = recorded as readonly Recorded[];
const alike = all.filter(
  ({ request, status, answer: response }) =>
    !JSON.stringify(response).includes(PROJECT_MISMATCH_MESSAGE) &&
    (status >= 400 || !INTENDED_DIFFERENCES.has(request)),
);

async function replay({ request, version, body }: Recorded) {
  const [method, url = ""] = request.split(" ");
  return volume.request(url, { method: method as "GET", version: version ?? null, body });
}

function titleOf({ request, version, body }: Recorded): string {
  return [request, version, body === undefined ? "" : JSON.stringify(body).slice(0, 70)].join(" ");
}

describe("intended differences from Cinder", () => {
  test.each([...INTENDED_DIFFERENCES])("%s", async (request, { status, names }) => {
    const one = all.find((one) => one.request === request && one.status === status);
    if (one === undefined) throw new Error("never recorded");
    const response = await replay(one);
    const { clusters, cluster } = response.json<{ clusters?: Named[]; cluster?: Named }>();
    const found = (clusters ?? [cluster]).map((one) => `${one?.name} ${one?.binary}`);
    expect([response.statusCode, found]).toEqual([status, names]);
    expect(masked(response.json())).not.toEqual(one.answer);
  });

  test("any project is accepted", async () => {
    const one = all.find(({ answer: response }) =>
      JSON.stringify(response).includes(PROJECT_MISMATCH_MESSAGE),
    );
    if (one === undefined) throw new Error("never recorded");
    expect([one.status, (await replay(one)).statusCode]).toEqual([400, 200]);
  });
});

test("responds as recorded", async () => {
  for (const one of alike) {
    const title = titleOf(one);
    const response = await replay(one);
    expect.soft({ status: response.statusCode, answer: masked(response.json()) }, title).toEqual({
      status: one.status,
      answer: one.answer,
    });
    expect
      .soft([response.headers["openstack-api-version"], response.headers["vary"]], title)
      .toEqual([one.answered_version ?? undefined, one.vary ?? undefined]);
    expect.soft(response.headers["x-openstack-request-id"], title).toMatch(/^req-[0-9a-f-]{36}$/);
    expect
      .soft(response.headers["x-compute-request-id"], title)
      .toBe(response.headers["x-openstack-request-id"]);
    expect.soft(response.headers["content-type"], title).toMatch(/^application\/json/);
  }
});

interface Named {
  readonly name: string;
  readonly binary: string;
}

const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}$/;

/** Replaces timestamps and the host URL with the placeholders used in the recording. */
function masked(value: unknown, key = ""): unknown {
  if (Array.isArray(value)) return value.map((one) => masked(one));
  if (typeof value === "object" && value !== null) {
    return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, masked(one, name)]));
  }
  if (typeof value !== "string") return value;
  if (key === "updated_at" && (value === "" || TIME.test(value))) return "<time or empty>";
  return TIME.test(value) ? "<time>" : value.replace("http://localhost:80", "<url>");
}
