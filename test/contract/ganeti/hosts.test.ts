import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

import { GanetiCluster, type Recording, type GanetiResponse } from "./ganeti-fixture.ts";

// Tests adding and removing hosts, and their LVM volumes. See docs/reference/api/ganeti.md.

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

describe("nodes", () => {
  test("DELETE removes a node permanently", async () => {
    expect(await job(await send("DELETE", "/2/nodes/node3"))).toMatchObject({
      status: "success",
      summary: ["NODE_REMOVE(node3.gnt.test)"],
    });
    expect((await send("GET", "/2/nodes/node3")).status).toBe(404);
    expect((await send("DELETE", "/2/nodes/node3")).status).toBe(404);
  });

  test("POST with a token joins a cluster if the client may bootstrap the host", async () => {
    await using api = new FakeApi();
    const join = (remoteAddress: string) =>
      api.app.inject({ method: "POST", url: "/2/nodes", payload: { token: "muster-join" }, remoteAddress });
    expect((await join("10.0.0.9")).statusCode).toBe(403);
    const reply = await join("127.0.0.1");
    expect([reply.statusCode, reply.json()]).toEqual([
      200,
      { id: api.agent.name, name: api.agent.name, uri: `/2/nodes/${api.agent.name}` },
    ]);
    expect(api.bootstrap.state).toMatchObject({ name: "initiated", action: "join_cluster" });
  });

  test("a node with instances cannot be removed until it is evacuated", async () => {
    const body = { mode: "create", name: "web", os: "dummy+one", disks: [], nics: [{}], pnode: "node3" };
    await job(await send("POST", "/2/instances", { __version__: 1, ...body }));
    const refused = await send("DELETE", "/2/nodes/node3");
    expect([refused.status, refused.text]).toEqual([409, expect.stringContaining("evacuate it first")]);
    const moved = await job(await send("POST", "/2/nodes/node3/evacuate", { mode: "all" }));
    const [{ jobs }] = moved["opresult"] as [{ jobs: [boolean, number][] }];
    for (const [, id] of jobs) await cluster.job(id);
    expect((await send("DELETE", "/2/nodes/node3")).status).toBe(200);
  });

  const asAdministrator = (payload: object) =>
    cluster.api.app.inject({
      method: "POST",
      url: "/2/nodes",
      payload,
      headers: ADMIN,
      remoteAddress: "10.0.0.1",
    });

  test("only cluster administrators can create join tokens, not users from the users file", async () => {
    for (const user of ["reader", "readopt"])
      expect((await cluster.request({ method: "POST", path: "/2/nodes", user })).status).toBe(403);
    const refused = await send("POST", "/2/nodes");
    expect([refused.status, refused.text]).toEqual([403, expect.stringContaining("a cluster administrator")]);
    expect((await cluster.request({ method: "POST", path: "/2/nodes", user: null })).status).toBe(401);
    expect(cluster.api.registry.state.tokens.size).toBe(0);
    const made = await asAdministrator({ note: "for host-5" });
    expect([made.statusCode, made.json()]).toEqual([
      200,
      expect.objectContaining({ token: expect.any(String) }),
    ]);
  });

  test("a host in a cluster does not join another", async () => {
    const reply = await asAdministrator({ token: "muster-join" });
    expect([reply.statusCode, reply.json()]).toEqual([
      409,
      expect.objectContaining({ message: expect.any(String) }),
    ]);
  });
});

describe("web management clients", () => {
  test("/2/info reports the emulated Ganeti version and each hypervisor's parameters", async () => {
    const { answer: response } = await send("GET", "/2/info");
    const info = response as { enabled_hypervisors: string[]; default_hypervisor: string; hvparams: object };
    expect(info).toMatchObject({ software_version: "3.0.2", vcs_version: expect.stringContaining("muster") });
    expect(Object.keys(info.hvparams)).toEqual(info.enabled_hypervisors);
    expect(info.hvparams).toHaveProperty(info.default_hypervisor);
  });

  test("mtime increases with every change", async () => {
    const { registry } = cluster.api;
    const peer =
      [...registry.state.members.values()].find(({ name }) => name === "node3.gnt.test")?.peer ?? "";
    const timeOf = async (path: string) => ((await send("GET", path)).answer as { mtime: number }).mtime;
    const newer = async (path: string, change: () => Promise<unknown>) => {
      const before = await timeOf(path);
      cluster.api.clock.jumpWall(1000);
      await change();
      expect(await timeOf(path)).toBeGreaterThan(before);
    };
    const node = "/2/nodes/node3";
    await newer(node, async () => job(await send("PUT", `${node}/tags?tag=ssd`)));
    await newer(node, async () => job(await send("PUT", `${node}/role`, "drained")));
    await newer(node, () =>
      registry.submit({ type: "member.set_failed", peer, failed: true }, { by: "agent" }),
    );
    await newer(node, () =>
      registry.submit({ type: "member.set_failed", peer, failed: false }, { by: "agent" }),
    );
    await newer("/2/info", async () => job(await send("PUT", "/2/tags?tag=prod")));
    await newer("/2/info", async () => job(await send("PUT", "/2/modify", { candidate_pool_size: 3 })));
  });
});

describe("volumes", () => {
  /** Installs a fake lvm2 program for all hosts. Returns the file in which it records its arguments. */
  function installFakeProgram(program: string, prints: string): string {
    const calls = join(cluster.directory, `${program}.calls`);
    const path = join(cluster.directory, program);
    const print = `while IFS= read -r line; do echo "$line"; done < ${path}.out`;
    writeFileSync(`${path}.out`, `${prints}\n`);
    writeFileSync(path, `#!/bin/sh\necho "$*" >> ${calls}\n${print}\n`);
    chmodSync(path, 0o755);
    return calls;
  }

  test("lists all of many physical volumes", async () => {
    const pv = Array.from({ length: 40 }, (_, n) => ({
      pv_name: `/dev/mapper/volume-${n}`,
      pv_size: String(1024 ** 3),
      pv_free: String(512 * 1024 ** 2),
      pv_attr: n === 0 ? "u--" : "a--",
    }));
    installFakeProgram("pvs", JSON.stringify({ report: [{ pv }] }));
    const fields = "output_fields=node,type,name,size,used,free,allocatable";
    const { opresult } = await job(await send("GET", `/2/nodes/node2/storage?storage_type=lvm-pv&${fields}`));
    const [rows = []] = opresult as unknown[][];
    expect(rows).toHaveLength(40);
    expect(rows.slice(0, 2)).toEqual([
      ["node2.gnt.test", "lvm-pv", "/dev/mapper/volume-0", 1024, 512, 512, false],
      ["node2.gnt.test", "lvm-pv", "/dev/mapper/volume-1", 1024, 512, 512, true],
    ]);
  });

  test("modify runs pvchange and repair runs vgreduce", async () => {
    const changes = installFakeProgram("pvchange", "");
    const repairs = installFakeProgram("vgreduce", "");
    const url = "/2/nodes/node2/storage";
    const off = `${url}/modify?storage_type=lvm-pv&name=/dev/sdb&allocatable=0`;
    expect(await job(await send("PUT", off))).toMatchObject({ status: "success", opresult: [null] });
    await job(await send("PUT", `${url}/repair?storage_type=lvm-vg&name=xenvg`));
    expect(readFileSync(changes, "utf8")).toBe("--allocatable n -- /dev/sdb\n");
    expect(readFileSync(repairs, "utf8")).toBe("--removemissing -- xenvg\n");
  });
});
