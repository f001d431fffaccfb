import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

import { CinderFixture } from "./cinder-fixture.ts";

// Cinder API cases that the recordings lack: permissions, other clients' tokens, ambiguous cluster names and malformed
// filters.

let volume: CinderFixture;
beforeEach(async () => {
  volume = await CinderFixture.seeded();
  await volume.addViewer();
});
afterEach(async () => {
  await volume[Symbol.asyncDispose]();
});

interface ClusterListBody {
  readonly clusters?: readonly { readonly name: string }[];
  readonly [fault: string]: unknown;
}

async function names(query: string, version = "volume 3.70"): Promise<readonly string[] | ClusterListBody> {
  const listBody = (await volume.request(`/v3/clusters?${query}`, { version })).json<ClusterListBody>();
  return listBody.clusters?.map(({ name }) => name) ?? listBody;
}

describe("authorization", () => {
  test("a viewer can read but not write", async () => {
    expect((await volume.request("/v3/clusters", { headers: VIEWER })).statusCode).toBe(200);
    const body = { name: "cluster2" };
    const refused = await volume.request("/v3/clusters/enable", { method: "PUT", body, headers: VIEWER });
    expect([refused.statusCode, refused.json()]).toEqual([
      403,
      { forbidden: { code: 403, message: "you do not have permission to write" } },
    ]);
  });

  test.each([
    ["none", { "x-auth-token": "notused" }],
    ["noauth", { "x-auth-token": "admin:P", "x-user-id": "admin", "x-project-id": "P" }],
    ["a wrong password", { authorization: "Basic eDp5" }],
  ])("%s gets 401 with the supported auth type", async (_form, given) => {
    const headers = { "openstack-api-version": "volume 3.7", ...given };
    const response = await volume.app.inject({ url: "/v3/P/clusters", headers });
    expect([response.statusCode, response.json()]).toEqual([
      401,
      {
        unauthorized: { code: 401, message: expect.stringContaining("--os-auth-type http_basic") as string },
      },
    ]);
  });
});

test.each(["volumev3 3.7", "block-storage 3.7", "compute 2.1, Block-Store 3.7"])(
  "accepts a catalog service type in the version header: %s",
  async (version) => {
    const response = await volume.request("/v3/clusters/cluster2", { version });
    expect([response.statusCode, response.headers["openstack-api-version"]]).toEqual([200, "volume 3.7"]);
    expect((await volume.request("/", { version })).json()).toMatchObject({
      versions: [{ version: "3.70" }],
    });
  },
);

describe("cluster name resolution", () => {
  beforeEach(async () => {
    const more = ["web@a", "web@b"].map((name) => ({ name, binary: "nginx", hosts: [1] }));
    await volume.registry.submit({ type: "servicecluster.report", clusters: more }, { by: "agent" });
  });

  test("rejects an ambiguous name without a backend", async () => {
    const { statusCode, body } = await volume.request("/v3/clusters/web");
    expect([statusCode, body]).toEqual([
      400,
      expect.stringContaining("web@a (nginx), web@b (nginx)") as string,
    ]);
    expect((await volume.request("/v3/clusters/web@a")).json()).toMatchObject({ cluster: { name: "web@a" } });
  });

  test("the binary defaults to cinder-volume if a name has several", async () => {
    for (const [query, binary] of [
      ["", "cinder-volume"],
      ["?binary=", "cinder-volume"],
      ["?binary=cinder-backup", "cinder-backup"],
    ]) {
      expect((await volume.request(`/v3/clusters/cluster2${query}`)).json()).toMatchObject({
        cluster: { binary },
      });
    }
  });

  test("binary=cinder-volume matches a cluster's only binary", async () => {
    const path = "/v3/clusters/web@a?binary=cinder-volume";
    expect((await volume.request(path)).json()).toMatchObject({
      cluster: { name: "web@a", binary: "nginx" },
    });
    const several = await volume.request("/v3/clusters/web?binary=cinder-volume");
    expect([several.statusCode, several.body]).toEqual([400, expect.stringContaining("web@b (nginx)")]);
  });

  test("the error for a wrong binary names the right one", async () => {
    const { body } = await volume.request("/v3/clusters/web@a?binary=apache");
    expect(body).toContain("could not be found. A cluster with that name exists for binary nginx.");
  });
});

describe("filters", () => {
  test("all filters can be combined", async () => {
    const query =
      "name=cluster2&binary=cinder-volume&is_up=no&disabled=TRUE&num_hosts=1&num_down_hosts=1" +
      "&replication_status=disabled&frozen=1&active_backend_id=b2";
    expect(await names(query)).toEqual(["cluster2"]);
    expect(await names(query.replace("frozen=1", "frozen=0"))).toEqual([]);
  });

  test("ignores an empty filter and uses the last value of a repeated one", async () => {
    expect(await names("name=mycluster&is_up=&num_hosts=&frozen=")).toEqual(["mycluster@lvm", "mycluster"]);
    expect(await names("name=nope&name=mycluster%40lvm")).toEqual(["mycluster@lvm"]);
  });

  test("rejects an invalid filter and names it", async () => {
    const refused = (message: string) => ({ badRequest: { code: 400, message } });
    expect(await names("num_hosts=two")).toEqual(
      refused("Value 'two' for 'num_hosts' is not a whole number."),
    );
    expect(await names("frozen=maybe")).toEqual(refused("Value 'maybe' for 'frozen' is not a boolean."));
    expect(await names("a=1&name=x&b=2")).toEqual(
      refused("Invalid input received: Invalid filter keys: a, b"),
    );
  });
});

describe("os-services", () => {
  const listServices = async (query: string, version = "volume 3.49") =>
    (await volume.request(`/v3/P/os-services?${query}`, { version })).json<{ services: object[] }>().services;

  test("reports which host of a cluster is down", async () => {
    const [first, second, ...others] = await listServices("binary=cinder-volume&host=");
    const own = { binary: "cinder-volume", cluster: "mycluster@lvm", status: "enabled", zone: "default" };
    const replication = { replication_status: "not-capable", active_backend_id: null, frozen: false };
    const times = { disabled_reason: null, updated_at: expect.stringMatching(/^\d{4}-.*\.\d{6}$/) as string };
    const all = { ...own, ...replication, ...times };
    expect(first).toEqual({ ...all, host: "host-1.example@lvm", state: "up", backend_state: "up" });
    expect(second).toEqual({ ...all, host: "host-2@lvm", state: "down", backend_state: "down" });
    const inDisabled = {
      cluster: "cluster2",
      host: "host-2",
      status: "disabled",
      disabled_reason: "for testing",
    };
    expect(others).toMatchObject([inDisabled]);
  });

  test.each([
    ["host=host-2", ["host-2@lvm", "host-2", "host-2"]],
    ["host=host-2@lvm", ["host-2@lvm"]],
    ["host=host", []],
    ["binary=cinder-backup", ["host-2"]],
  ])("filters by %s", async (query, hosts) => {
    expect(await listServices(query)).toMatchObject(hosts.map((host) => ({ host })));
  });

  test("omits fields of later versions and refuses to disable a single service", async () => {
    const [service] = await listServices("", "volume 3.0");
    expect(Object.keys(service ?? {})).not.toContain("cluster");
    const body = { host: "host-1.example@lvm", binary: "cinder-volume" };
    const refused = await volume.request("/v3/P/os-services/disable", { method: "PUT", body });
    expect([refused.statusCode, refused.json()]).toEqual([
      400,
      { badRequest: { code: 400, message: expect.stringContaining("Disable the cluster") as string } },
    ]);
  });
});

test("disabling a cluster shows in later reads", async () => {
  const body = { name: "cluster2", binary: "cinder-backup", disabled_reason: " new disks " };
  await volume.request("/v3/clusters/disable", { method: "PUT", body });
  const { cluster } = (await volume.request("/v3/clusters/cluster2?binary=cinder-backup")).json();
  expect(cluster).toMatchObject({ status: "disabled", disabled_reason: "new disks" });
  expect(await names("disabled=true&binary=cinder-backup")).toEqual(["cluster2"]);
});

test("without a quorum, rejects writes but serves lists", async () => {
  volume.registry.quorum = false;
  const refused = await volume.request("/v3/clusters/enable", { method: "PUT", body: { name: "cluster2" } });
  const list = await volume.request("/v3/clusters");
  volume.registry.quorum = true;
  expect([refused.statusCode, refused.headers["retry-after"], Object.keys(refused.json())]).toEqual([
    503,
    "1",
    ["serviceUnavailable"],
  ]);
  expect(list.statusCode).toBe(200);
});

test("x-openstack-request-id is derived from x-request-id", async () => {
  const response = await volume.request("/v3/clusters/nope");
  expect(response.headers["x-openstack-request-id"]).toBe(`req-${String(response.headers["x-request-id"])}`);
});

describe("versions", () => {
  const documentOf = async (api: FakeApi, url: string, headers: Record<string, string>) => {
    const response = await api.app.inject({ url, headers });
    const [version] = response.json<{ versions: { links: { rel: string; href: string }[] }[] }>().versions;
    return [response.statusCode, version?.links.find(({ rel }) => rel === "self")?.href];
  };

  test("need no login or cluster, and link to the requested host", async () => {
    await using outside = new FakeApi();
    const headers = { host: "a.example:9443", "openstack-api-version": "volume 3.99" };
    for (const api of [volume, outside]) {
      expect(await documentOf(api, "/", headers)).toEqual([300, "http://a.example:9443/v3/"]);
      expect(await documentOf(api, "/v3", headers)).toEqual([200, "http://a.example:9443/v3/"]);
      expect(await documentOf(api, "/volume/", headers)).toEqual([300, "http://a.example:9443/volume/v3/"]);
      expect(await documentOf(api, "/volume/v3/", headers)).toEqual([
        200,
        "http://a.example:9443/volume/v3/",
      ]);
    }
  });

  test("other routes return 503 outside a cluster", async () => {
    await using outside = new FakeApi();
    const response = await outside.app.inject({ url: "/v3/clusters", headers: ADMIN });
    expect([response.statusCode, response.json()]).toEqual([
      503,
      { serviceUnavailable: { code: 503, message: "this agent is not a member of a cluster yet" } },
    ]);
  });
});

test("serves routes under /volume too, and explains an endpoint that lacks /v3", async () => {
  for (const url of ["/volume/v3/clusters", "/volume/v3/P/clusters"]) {
    expect((await volume.request(url)).statusCode).toBe(200);
  }
  const lost = await volume.request("/clusters/detail");
  expect([lost.statusCode, lost.body]).toEqual([404, expect.stringContaining("must end with /v3") as string]);
});
