import { readFileSync } from "node:fs";

import { afterAll, beforeAll, expect, test } from "vitest";

import { GanetiCluster, matchesRecording, RECORDINGS, type Recording } from "./ganeti-fixture.ts";

// Replays requests recorded from Ganeti 3.0.2 and expects the same responses, except for the differences listed in
// docs/reference/api/ganeti.md.

const PAGE = readFileSync(new URL("../../../docs/reference/api/ganeti.md", import.meta.url), "utf8");

/** Muster's expected response where it deliberately differs from Ganeti's. */
interface Difference {
  readonly status: number;
  /** Substring expected in the response or the job result. */
  readonly contains?: string;
  /** Query string appended to the request so that it does not affect later recordings. */
  readonly query?: string;
  /** Text that identifies the request in the docs. Defaults to its method and path. */
  readonly as?: string;
  /** Request that reverts a change Ganeti did not make, so that later responses still match. */
  readonly undo?: string | readonly [method: Recording["method"], path: string, body: unknown];
}

const NOT_FOUND = { status: 404, contains: "Not Found" };

/** Keyed by recording name. */
const INTENDED_DIFFERENCES: Readonly<Record<string, Difference>> = {
  root: { status: 200, contains: '"uri": "/version"' },
  "root-2": { status: 200, contains: '"uri": "/2/nodes"' },
  "trailing-slash-404": { status: 200 },
  "group-uri-encoded": { status: 200, contains: '"name": "default"' },
  "head-501": { status: 200, as: "HEAD" },
  "ctype-charset-415": { status: 200, as: "application/json; charset=utf-8", undo: "/2/groups/g" },
  "basic-empty-400": { status: 401, as: "Authorization: Basic" },

  "modify-cluster-nobody": { status: 200 },
  "tags-put-body-ignored": { status: 200, as: "PUT /2/tags", undo: "/2/tags?tag=gamma" },
  "tags-delete-none": { status: 400, contains: "Missing the required" },
  "tags-put-empty": { status: 400, contains: "Missing the required", as: "PUT /2/tags" },

  "group-create-badname": { status: 400, contains: "The name of a group", as: "POST /2/groups" },
  "group-delete-nonempty": { status: 200, contains: "nodes: node3.gnt.test", as: "DELETE /2/groups/G" },
  "group-delete-default-last": { status: 200, contains: "nodes: node1.gnt.test", as: "DELETE /2/groups/G" },
  "group-tags-get-404": { ...NOT_FOUND, as: "of something unknown" },
  "node-tags-404": { ...NOT_FOUND, as: "of something unknown" },
  "role-get-unknown": { ...NOT_FOUND, as: "of something unknown" },
  "node-get-lock": { status: 200, as: "?lock=1" },
  "node-delete-501": { status: 200, query: "?dry-run=1", as: "DELETE /2/nodes/N" },
  "node-add-501": { status: 403, contains: "cluster administrator", as: "POST /2/nodes" },
  "role-put-set-master": { status: 200, query: "?dry-run=1", as: '"master"' },
  "node-modify": { status: 400, contains: "at least one modification", as: "POST /2/nodes/N/modify" },
  "node-modify-nothing": { status: 400, contains: "at least one modification", as: "POST /2/nodes/N/modify" },

  "storage-lvm-vg": { status: 200, contains: "lvm2 is not installed on the host", as: "storage_type=lvm-vg" },
  "storage-lvm-pv": { status: 200, contains: "lvm2 is not installed on the host", as: "storage_type=lvm-vg" },
  "storage-bad-field": { status: 400, contains: "Unknown output fields", as: "GET /2/nodes/N/storage" },
  "storage-modify-file": {
    status: 400,
    contains: "can not be modified",
    as: "PUT /2/nodes/N/storage/modify",
  },
  "storage-repair-vg": {
    status: 200,
    contains: "lvm2 is not installed on the host",
    as: "storage_type=lvm-vg",
  },
  "storage-repair-file": {
    status: 400,
    contains: "can not be repaired",
    as: "PUT /2/nodes/N/storage/modify",
  },

  "inst-create-badmem": { status: 400, contains: "(value lots) is not valid", as: "sizes" },
  "inst-create-hugemem": {
    status: 200,
    contains: "memory must be at most",
    as: "why no node",
  },
  "inst-create-bados": { status: 200, contains: "does not offer image nope", as: "why no node" },
  "inst-create-template-disabled": {
    status: 200,
    contains: "Disk template 'drbd' is not enabled",
    as: "classes",
  },
  "inst-create-unresolvable": { status: 200, as: "name_check", undo: "/2/instances/unit.gnt.test" },
  "inst-info-reader": { status: 403, as: "GET /2/instances/I/info" },
  "inst-modify-osparams": { status: 200, contains: '["os/dhcp", "********"]', as: "jobs show none" },
  "inst-modify-badosparam": { status: 200, contains: "os/zzz", as: "osparams" },
  "inst-modify-badhvparam": { status: 200, contains: "Unknown parameter 'zzz'", as: "classes" },
  "inst-modify-nobody": { status: 200, as: "/modify` without a body" },
  "inst-disk-grow-badindex": { status: 200, contains: "Invalid disk index: 9", as: "classes" },
  "inst-tags-get-404": { ...NOT_FOUND, as: "of something unknown" },
  "inst-replace-disks-query": { status: 200, contains: "strange layout", as: "classes" },
  "inst-replace-disks-newsec": { status: 200, contains: "strange layout", as: "classes" },
  "inst-replace-disks-newsec-none": { status: 200, contains: "strange layout", as: "classes" },
  "inst-recreate-disks": { status: 200, contains: '"status": "success"', as: "/recreate-disks" },
  "inst-failover-nullbody": {
    status: 200,
    as: "template `file`",
    undo: ["PUT", "/2/instances/inst3.gnt.test/failover", { target_node: "node1.gnt.test" }],
  },
  "inst-failover": { status: 200, as: "hail" },
  "instance-create-no-pnode-no-iallocator": { status: 200, as: "hail", undo: "/2/instances/inst1" },
  "node-migrate-oldstyle": { status: 200, as: "hail" },
  "node-evacuate-remote": { status: 200, as: "POST /2/nodes/N/evacuate" },
  "node-evacuate-iallocator": {
    status: 200,
    as: "template `file`",
    undo: ["PUT", "/2/instances/inst2.gnt.test/failover", { target_node: "node3.gnt.test" }],
  },
  "node-evacuate-query-oldstyle": { status: 200, as: "POST /2/nodes/N/evacuate" },
  "node-evacuate-all": { status: 200, as: "POST /2/nodes/N/evacuate" },
  "query-fields-instance": { status: 200, contains: "be/maxmem", as: "hv/" },
  "query-instance": { status: 200, contains: "ma1.gnt.test", as: "hail" },
  "query-group": { status: 200, contains: "dep2", as: "POST /2/groups" },

  "job-get-404": { ...NOT_FOUND, as: "GET /2/jobs/J" },
  "job-get-zero": { ...NOT_FOUND, as: "GET /2/jobs/J" },
  "job-depends": { status: 400, contains: "Relative job IDs", as: "depends" },
  "job-depends-abs": { status: 200, contains: "on which it depends, is not known", as: "depends" },

  "network-rename-404": {
    status: 200,
    as: "PUT /2/networks/X/rename",
    undo: ["PUT", "/2/networks/net9/rename", { new_name: "net1" }],
  },
  "filter-delete-404": { ...NOT_FOUND, as: "DELETE /2/filters/UUID" },

  "query-fields-cluster": { ...NOT_FOUND, as: "/2/query/R" },
  "query-fields-os": { ...NOT_FOUND, as: "/2/query/R" },
  "query-fields-extstorage": { ...NOT_FOUND, as: "/2/query/R" },
  "query-fields-nope": { ...NOT_FOUND, as: "/2/query/R" },
  "query-os": { ...NOT_FOUND, as: "/2/query/R" },
  "query-cluster": { ...NOT_FOUND, as: "/2/query/R" },
  "query-nope": { ...NOT_FOUND, as: "/2/query/R" },
  "query-node-put-badfilter": { status: 400, contains: "Unknown filter operand", as: "/2/query/R" },
};

let cluster: GanetiCluster;
beforeAll(async () => {
  cluster = await GanetiCluster.start();
});
afterAll(async () => {
  await cluster[Symbol.asyncDispose]();
});

const send = (method: Recording["method"], path: string, body?: unknown) =>
  cluster.request({ method, path, user: "writer", body });

/** Earlier responses by recording name, substituted for path placeholders such as `{filter-create}`. */
const responses = new Map<string, unknown>();

test("every intended difference is documented", () => {
  const names = new Set(RECORDINGS.map(({ name }) => name));
  for (const [name, { as }] of Object.entries(INTENDED_DIFFERENCES)) {
    expect(names, name).toContain(name);
    const request = RECORDINGS.find((one) => one.name === name);
    expect(PAGE, name).toContain(as ?? `${request?.method} ${request?.path.split("?")[0]}`);
  }
});

async function replayAndCompare(one: Recording): Promise<void> {
  const { name } = one;
  const difference = INTENDED_DIFFERENCES[name];
  const path = one.path.replace(/\{(.+)\}/, (_, before: string) => String(responses.get(before)));
  const reply = await cluster.request({ ...one, path: `${path}${difference?.query ?? ""}` });
  responses.set(name, reply.answer);
  expect([reply.status, reply.text]).toEqual([difference?.status ?? one.status, reply.text]);
  if (one.method !== "HEAD") expect(reply.text).toMatch(/\n$/);
  expect(reply.headers["content-type"]).toBe("application/json");
  const isJob = reply.status === 200 && one.job !== undefined;
  const job = isJob ? await cluster.job(reply.answer) : null;
  if (difference === undefined) {
    expect(
      matchesRecording(reply.answer, one.answer),
      `${reply.text}\nis not ${JSON.stringify(one.answer)}`,
    ).toBe(true);
    if (job !== null)
      expect(matchesRecording(job.answer, one.job), `${job.text}\nis not ${JSON.stringify(one.job)}`).toBe(
        true,
      );
  } else {
    expect((job ?? reply).text).toContain(difference.contains ?? "");
    const same =
      matchesRecording(reply.answer, one.answer) && (job === null || matchesRecording(job.answer, one.job));
    expect(same && reply.status === one.status, "no difference any more").toBe(false);
    const { undo } = difference;
    if (undo === undefined) return;
    const undone = typeof undo === "string" ? send("DELETE", undo) : send(...undo);
    expect((await undone).status).toBe(200);
  }
}

// Each request depends on the state left by earlier ones.
test("responds to the recorded sequence of requests as Ganeti did", async () => {
  for (const [place, one] of RECORDINGS.entries()) {
    await replayAndCompare(one).catch((cause: unknown) => {
      throw new Error(`recording ${place} (${one.name}) differs`, { cause });
    });
  }
});
