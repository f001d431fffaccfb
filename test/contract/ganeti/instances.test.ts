import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { GanetiCluster, type Recording, type GanetiResponse } from "./ganeti-fixture.ts";

// Instance behaviour that the Ganeti recordings do not cover. See docs/reference/api/ganeti.md.

let cluster: GanetiCluster;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
});
afterEach(async () => {
  await cluster[Symbol.asyncDispose]();
});

const send = (method: Recording["method"], path: string, body?: unknown): Promise<GanetiResponse> =>
  cluster.request({ method, path, user: "writer", body });

async function job(reply: GanetiResponse): Promise<Record<string, unknown>> {
  expect(reply.status, reply.text).toBe(200);
  return (await cluster.job(reply.answer)).answer as never;
}

const WEB = { mode: "create", name: "web", os: "dummy+one", disks: [], nics: [{}] };
const create = (more: object = {}) => send("POST", "/2/instances", { __version__: 1, ...WEB, ...more });

test("each NIC gets a unique address from its network's pool", async () => {
  await job(
    await send("POST", "/2/networks", { name: "front", network: "192.0.2.0/29", gateway: "192.0.2.1" }),
  );
  const link = { group_name: "default", network_mode: "bridged", network_link: "br7" };
  await job(await send("PUT", "/2/networks/front/connect", link));
  const nics = [{ network: "front", ip: "pool" }];
  await job(await create({ nics }));
  await job(await create({ nics, name: "web2" }));
  expect((await send("GET", "/2/instances/web2")).answer).toMatchObject({
    "nic.ips": ["192.0.2.3"],
    "nic.links": ["br7"],
    "nic.networks.names": ["front"],
  });
  expect((await send("GET", "/2/networks/front")).answer).toMatchObject({
    map: "XXXX...X",
    inst_list: ["web", "web2"],
  });
  const taken = await job(await create({ name: "web3", nics: [{ network: "front", ip: "192.0.2.2" }] }));
  expect(JSON.stringify(taken["opresult"])).toContain("web has the address 192.0.2.2");
  const leaves = await job(await send("PUT", "/2/networks/front/disconnect", { group_name: "default" }));
  expect(JSON.stringify(leaves["opresult"])).toContain("still in use by web, web2");
});

test("nodes and groups count their instances, and memory adds up", async () => {
  const { opresult } = await job(await create({ beparams: { memory: "1.5G" }, pnode: "node2" }));
  expect(opresult).toEqual([["node2.gnt.test"]]);
  const { answer: response } = await send("GET", "/2/nodes/node2");
  const { mtotal, mnode, mfree } = response as Record<string, number>;
  expect(response).toMatchObject({ pinst_cnt: 1, pinst_list: ["web"] });
  expect(Number(mnode) + Number(mfree) + 1536).toBe(mtotal);
  expect((await send("GET", "/2/query/group?fields=pinst_list")).answer).toMatchObject({
    data: [[[0, ["web"]]]],
  });
});

test("multi-alloc spreads instances and lists those that cannot be placed", async () => {
  const more = ["a", "b", "c"].map((name) => ({ ...WEB, name }));
  const huge = { ...WEB, name: "huge", beparams: { memory: "30G" } };
  const { opresult } = await job(
    await send("POST", "/2/instances-multi-alloc", { instances: [...more, huge] }),
  );
  expect(opresult).toMatchObject([
    { allocatable: ["a", "b", "c"], failed: ["huge"], jobs: [[true, 1], {}, {}] },
  ]);
  const all = (await send("GET", "/2/instances?bulk=1")).answer as { pnode: string; status: string }[];
  expect(new Set(all.map(({ pnode }) => pnode)).size).toBe(3);
  expect(all.every(({ status }) => status === "running")).toBe(true);
});

test.each(["evacuate", "migrate"])(
  "the dry run of %s names every instance that would restart",
  async (action) => {
    for (const name of ["web", "mail"]) await job(await create({ name, pnode: "node3" }));
    const { app, registry } = cluster.api;
    const { index } = registry.state;
    const url = `/muster/v1/dry-run/2/nodes/node3/${action}`;
    const { body } = await app.inject({
      method: "POST",
      url,
      headers: ADMIN,
      payload: action === "evacuate" ? { mode: "all" } : {},
    });
    expect([body, registry.state.index]).toEqual([
      expect.stringMatching(/(?=.*mail is down).*web is down/),
      index,
    ]);
  },
);

test("evacuate moves an instance; a dead host gives ERROR_nodedown", async () => {
  await job(await create({ pnode: "node3" }));
  const moved = await job(await send("POST", "/2/nodes/node3/evacuate", { mode: "primary-only" }));
  const [
    {
      jobs: [[, id]],
    },
  ] = moved["opresult"] as [{ jobs: [[boolean, number]] }];
  expect((await cluster.job(id)).answer).toMatchObject({ status: "success" });
  const { pnode } = (await send("GET", "/2/instances/web")).answer as { pnode: string };
  expect(pnode).not.toBe("node3.gnt.test");
  const peer = [...cluster.api.registry.state.members.values()].find(({ name }) => name === pnode)?.peer;
  cluster.api.membership.setLiveness(String(peer), "dead");
  expect((await send("GET", "/2/instances/web")).answer).toMatchObject({
    status: "ERROR_nodedown",
    oper_state: null,
  });
});

test("the bulk list reflects every change immediately", async () => {
  await job(await create({ pnode: "node3" }));
  const listed = async () => (await send("GET", "/2/instances?bulk=1")).answer;
  expect(await listed()).toMatchObject([{ tags: [], status: "running" }]);
  await job(await send("PUT", "/2/instances/web/tags?tag=new"));
  expect(await listed()).toMatchObject([{ tags: ["new"], status: "running" }]);
  await job(await send("PUT", "/2/nodes/node3/role", "offline"));
  expect(await listed()).toMatchObject([{ status: "ERROR_nodeoffline" }]);
});

describe("disk and NIC indexes as numbers or strings", () => {
  const disks = [{ size: 1024 }, { size: 2048 }];
  const nics = [{ ip: "192.0.2.1" }, { ip: "192.0.2.2" }];
  const change = async (what: "disks" | "nics", ...how: unknown[]) => {
    await job(await create({ disks, nics, disk_template: "file", start: false }));
    const { status, opresult } = await job(await send("PUT", "/2/instances/web/modify", { [what]: [how] }));
    const { answer: response } = await send("GET", "/2/instances/web");
    const shown = response as Record<string, readonly unknown[]>;
    return { status, opresult: JSON.stringify(opresult), sizes: shown["disk.sizes"], ips: shown["nic.ips"] };
  };

  test.each([
    [-1, 2],
    ["-1", 2],
    ["2", 2],
    ["0", 0],
    [1, 1],
  ])("a device added at %j gets index %i", async (at, place) => {
    const { sizes } = await change("disks", "add", at, { size: 4096 });
    expect(sizes).toEqual([1024, 2048].toSpliced(place, 0, 4096));
    await job(await send("PUT", "/2/instances/web/modify", { nics: [["add", at, { ip: "192.0.2.3" }]] }));
    const { answer: response } = await send("GET", "/2/instances/web");
    expect(response).toMatchObject({
      "nic.ips": ["192.0.2.1", "192.0.2.2"].toSpliced(place, 0, "192.0.2.3"),
    });
  });

  test("an appended disk can be grown by its index", async () => {
    await change("disks", "add", "-1", { size: 4096 });
    await job(await send("POST", "/2/instances/web/disk/2/grow", { amount: 50 }));
    expect((await send("GET", "/2/instances/web")).answer).toMatchObject({
      "disk.sizes": [1024, 2048, 4146],
    });
  });

  test.each([["3"], [-2], ["data"]])("rejects adding a disk at %j", async (at) => {
    const { status, opresult, sizes } = await change("disks", "add", at, { size: 4096 });
    expect([status, sizes]).toEqual(["error", [1024, 2048]]);
    expect(opresult).toContain(`Disk cannot be added at index '${at}'; use 0 to 2, or -1 to append`);
  });

  test("index -1 removes the last NIC", async () => {
    expect((await change("nics", "remove", "-1", {})).ips).toEqual(["192.0.2.1"]);
  });
});

test.each([
  ["", undefined, "error"],
  ["?force=1", undefined, "success"],
  ["", { force: true }, "success"],
])("deactivating a running instance's disks requires force: %j %j", async (query, body, status) => {
  await job(await create());
  expect(await job(await send("PUT", `/2/instances/web/deactivate-disks${query}`, body))).toMatchObject({
    status,
  });
});

test("an offline instance cannot be started", async () => {
  await job(await create({ start: false }));
  const { opresult } = await job(await send("PUT", "/2/instances/web/modify", { offline: true }));
  expect(opresult).toEqual([[["admin_state", "offline"]]]);
  const refused = await job(await send("PUT", "/2/instances/web/startup"));
  expect(JSON.stringify(refused["opresult"])).toContain("is marked to be offline, cannot start");
});

describe("remote import and export", () => {
  const disks = [{ size: 1024, mode: "rw", name: "None" }];
  const remoteImport = {
    mode: "remote-import",
    disks,
    disk_template: "file",
    source_handshake: [100, "a", "b"],
  };
  const resultOf = async (reply: Promise<GanetiResponse>) =>
    JSON.stringify((await job(await reply))["opresult"]);

  test("an import reports its endpoints in a remote-import log entry", async () => {
    const { oplog, status } = await job(await create({ ...remoteImport, source_x509_ca: "X" }));
    expect(status).toBe("success");
    const importInfo = { disks: [["127.0.0.1", 4711, "a1", "b2", "c3"]], x509_ca: expect.any(String) };
    expect((oplog as unknown[][])[0]).toContainEqual([
      expect.any(Number),
      expect.anything(),
      "remote-import",
      importInfo,
    ]);
    expect((await send("GET", "/2/instances/web")).answer).toMatchObject({
      status: "running",
      "disk.names": [null],
    });
  });

  test("an export with remove_instance deletes the instance after the transfer", async () => {
    await job(await create({ disks, disk_template: "file" }));
    const to = {
      mode: "remote",
      destination: [["h", 1, "a", "b", "c"]],
      shutdown: true,
      remove_instance: true,
    };
    const put = (more: object) => resultOf(send("PUT", "/2/instances/web/export", { ...to, ...more }));
    const proof = { x509_key_name: ["x", "a", "b"], destination_x509_ca: "X" };
    expect(await put({})).toContain("Missing X509 key name");
    expect(await put({ x509_key_name: ["x"] })).toContain("Missing destination X509 CA");
    expect(await put({ ...proof, destination: [] })).toContain("for 0 disks, but instance web has 1 disks");
    expect(await put(proof)).toBe("[[true,[true]]]");
    expect((await send("GET", "/2/instances/web")).status).toBe(404);
  });

  test("the job reports missing parameters, a name conflict or a lack of disks", async () => {
    expect(await resultOf(create({ ...remoteImport, source_handshake: null }))).toContain(
      "Missing source handshake",
    );
    expect(await resultOf(create(remoteImport))).toContain("Missing source X509 CA");
    await job(await create());
    expect(await resultOf(create({ ...remoteImport, source_x509_ca: "X" }))).toContain(
      "already in the cluster",
    );
    expect(await resultOf(send("PUT", "/2/instances/web/prepare-export?mode=remote"))).toContain("no disks");
  });
});

describe("rejects an invalid create request with 400", () => {
  test.each([
    [{ osparams_secret: { key: "x" } }, "which only administrators can read"],
    [{ name: "no name!" }, "The name of an instance"],
    [{ beparams: { colour: 1 } }, "Unknown parameter"],
    [{ disks: [{ size: "large" }], disk_template: "file" }, "Each disk requires a size"],
    [{ nics: [{ ip: 5 }] }, "must be a string"],
  ])("%j", async (more, says) => {
    const reply = await create(more);
    expect([reply.status, reply.text]).toEqual([400, expect.stringContaining(says)]);
  });
});

test("secret parameters are never stored in a job, even for an unknown instance", async () => {
  const osparams_private = { colour: "hunter2" };
  const modified = await send("PUT", "/2/instances/nobody/modify", { osparams_private });
  expect([modified.status, modified.text]).toEqual([
    400,
    expect.stringContaining("which only administrators can read"),
  ]);
  const many = await send("POST", "/2/instances-multi-alloc", { instances: [{ ...WEB, osparams_private }] });
  expect(many.status).toBe(400);
  await job(await send("POST", "/2/instances/nobody/reinstall", { osparams: { db_pass: "hunter2" } }));
  expect((await send("GET", "/2/jobs?bulk=1")).text).toContain('"db_pass": "********"');
  expect(JSON.stringify([...cluster.api.registry.state.jobs.values()])).not.toContain("hunter2");
});
