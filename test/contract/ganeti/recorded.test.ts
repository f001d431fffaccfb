import { readFileSync } from "node:fs";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { GanetiCluster, isLike, RECORDINGS, type Recording } from "./recorded.ts";

// Replays requests recorded from Ganeti 3.0.2 and expects the same responses, except for the differences listed in
// docs/api/ganeti.md.

const PAGE = readFileSync(new URL("../../../docs/api/ganeti.md", import.meta.url), "utf8");

/** Muster's expected response where it deliberately differs from Ganeti's. */
interface Chosen {
  readonly status: number;
  /** Substring expected in the response or the job result. */
  readonly says?: string;
  /** Query string appended to the request so that it does not affect later recordings. */
  readonly asked?: string;
  /** Text that identifies the request in the docs. Defaults to its method and path. */
  readonly as?: string;
  /** Request that reverts a change Ganeti did not make, so that later responses still match. */
  readonly undo?: string | readonly [method: Recording["method"], path: string, body: unknown];
}

const SORRY = { status: 404, says: "Not Found" };

/** Keyed by recording name. */
const CHOSEN: Readonly<Record<string, Chosen>> = {
  root: { status: 200, says: '"uri": "/version"' },
  "root-2": { status: 200, says: '"uri": "/2/nodes"' },
  "trailing-slash-404": { status: 200 },
  "group-uri-encoded": { status: 200, says: '"name": "default"' },
  "head-501": { status: 200, as: "HEAD" },
  "ctype-charset-415": { status: 200, as: "application/json; charset=utf-8", undo: "/2/groups/g" },
  "basic-empty-400": { status: 401, as: "Authorization: Basic" },

  "modify-cluster-nobody": { status: 200 },
  "tags-put-body-ignored": { status: 200, as: "PUT /2/tags", undo: "/2/tags?tag=gamma" },
  "tags-delete-none": { status: 400, says: "Missing the required" },
  "tags-put-empty": { status: 400, says: "Missing the required", as: "PUT /2/tags" },

  "group-create-badname": { status: 400, says: "The name of a group", as: "POST /2/groups" },
  "group-delete-nonempty": { status: 200, says: "nodes: node3.gnt.test", as: "DELETE /2/groups/G" },
  "group-delete-default-last": { status: 200, says: "nodes: node1.gnt.test", as: "DELETE /2/groups/G" },
  "group-tags-get-404": { ...SORRY, as: "of something unknown" },
  "node-tags-404": { ...SORRY, as: "of something unknown" },
  "role-get-unknown": { ...SORRY, as: "of something unknown" },
  "node-get-lock": { status: 200, as: "?lock=1" },
  "node-delete-501": { status: 200, asked: "?dry-run=1", as: "DELETE /2/nodes/N" },
  "node-add-501": { status: 403, says: "administrator of the cluster", as: "POST /2/nodes" },
  "role-put-set-master": { status: 200, asked: "?dry-run=1", as: '"master"' },
  "node-modify": { status: 400, says: "at least one modification", as: "POST /2/nodes/N/modify" },
  "node-modify-nothing": { status: 400, says: "at least one modification", as: "POST /2/nodes/N/modify" },

  "storage-lvm-vg": { status: 200, says: "lvm2 is not installed there", as: "storage_type=lvm-vg" },
  "storage-lvm-pv": { status: 200, says: "lvm2 is not installed there", as: "storage_type=lvm-vg" },
  "storage-bad-field": { status: 400, says: "Unknown output fields", as: "GET /2/nodes/N/storage" },
  "storage-modify-file": { status: 400, says: "can not be modified", as: "PUT /2/nodes/N/storage/modify" },
  "storage-repair-vg": { status: 200, says: "lvm2 is not installed there", as: "storage_type=lvm-vg" },
  "storage-repair-file": { status: 400, says: "can not be repaired", as: "PUT /2/nodes/N/storage/modify" },

  "inst-create-badmem": { status: 400, says: "(value lots) is not valid", as: "sizes" },
  "inst-create-hugemem": { status: 200, says: "allows no instances with the memory-size", as: "why no node" },
  "inst-create-bados": { status: 200, says: "does not offer nope", as: "why no node" },
  "inst-create-template-disabled": {
    status: 200,
    says: "Disk template 'drbd' is not enabled",
    as: "classes",
  },
  "inst-create-unresolvable": { status: 200, as: "name_check", undo: "/2/instances/unit.gnt.test" },
  "inst-info-reader": { status: 403, as: "GET /2/instances/I/info" },
  "inst-modify-badosparam": { status: 200, says: "os/zzz", as: "osparams" },
  "inst-modify-badhvparam": { status: 200, says: "Unknown parameter 'zzz'", as: "classes" },
  "inst-modify-nobody": { status: 200, as: "/modify` without a body" },
  "inst-disk-grow-badindex": { status: 200, says: "Invalid disk index: 9", as: "classes" },
  "inst-tags-get-404": { ...SORRY, as: "of something unknown" },
  "inst-replace-disks-query": { status: 200, says: "strange layout", as: "classes" },
  "inst-replace-disks-newsec": { status: 200, says: "strange layout", as: "classes" },
  "inst-replace-disks-newsec-none": { status: 200, says: "strange layout", as: "classes" },
  "inst-recreate-disks": { status: 200, says: '"status": "success"', as: "/recreate-disks" },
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
  "query-fields-instance": { status: 200, says: "be/maxmem", as: "hv/" },
  "query-instance": { status: 200, says: "ma1.gnt.test", as: "hail" },
  "query-group": { status: 200, says: "dep2", as: "POST /2/groups" },

  "job-get-404": { ...SORRY, as: "GET /2/jobs/J" },
  "job-get-zero": { ...SORRY, as: "GET /2/jobs/J" },
  "job-depends": { status: 400, says: "Relative job ids", as: "depends" },
  "job-depends-abs": { status: 200, says: "on which it depends, is not known", as: "depends" },

  "network-rename-404": {
    status: 200,
    as: "PUT /2/networks/X/rename",
    undo: ["PUT", "/2/networks/net9/rename", { new_name: "net1" }],
  },
  "filter-delete-404": { ...SORRY, as: "DELETE /2/filters/UUID" },

  "query-fields-cluster": { ...SORRY, as: "/2/query/R" },
  "query-fields-os": { ...SORRY, as: "/2/query/R" },
  "query-fields-extstorage": { ...SORRY, as: "/2/query/R" },
  "query-fields-nope": { ...SORRY, as: "/2/query/R" },
  "query-os": { ...SORRY, as: "/2/query/R" },
  "query-cluster": { ...SORRY, as: "/2/query/R" },
  "query-nope": { ...SORRY, as: "/2/query/R" },
  "query-node-put-badfilter": { status: 400, says: "Unknown filter operand", as: "/2/query/R" },
};

let cluster: GanetiCluster;
beforeAll(async () => {
  cluster = await GanetiCluster.start();
});
afterAll(async () => {
  await cluster[Symbol.asyncDispose]();
});

const ask = (method: Recording["method"], path: string, body?: unknown) =>
  cluster.ask({ method, path, user: "writer", body });

/** Earlier responses by recording name, substituted for path placeholders such as `{filter-create}`. */
const answers = new Map<string, unknown>();

test("every intended difference is documented", () => {
  const names = new Set(RECORDINGS.map(({ name }) => name));
  for (const [name, { as }] of Object.entries(CHOSEN)) {
    expect(names, name).toContain(name);
    const request = RECORDINGS.find((one) => one.name === name);
    expect(PAGE, name).toContain(as ?? `${request?.method} ${request?.path.split("?")[0]}`);
  }
});

// Each request depends on the state left by earlier ones, so one failure can cascade.
describe("replay of recorded requests", () => {
  test.each(RECORDINGS.map((one, place) => [place, one.name, one] as const))(
    "%i %s",
    async (_place, name, one) => {
      const chosen = CHOSEN[name];
      const path = one.path.replace(/\{(.+)\}/, (_, before: string) => String(answers.get(before)));
      const said = await cluster.ask({ ...one, path: `${path}${chosen?.asked ?? ""}` });
      answers.set(name, said.answer);
      expect([said.status, said.text]).toEqual([chosen?.status ?? one.status, said.text]);
      if (one.method !== "HEAD") expect(said.text).toMatch(/\n$/);
      expect(said.headers["content-type"]).toBe("application/json");
      const isJob = said.status === 200 && one.job !== undefined;
      const job = isJob ? await cluster.job(said.answer) : null;
      if (chosen === undefined) {
        expect(isLike(said.answer, one.answer), `${said.text}\nis not ${JSON.stringify(one.answer)}`).toBe(
          true,
        );
        if (job !== null)
          expect(isLike(job.answer, one.job), `${job.text}\nis not ${JSON.stringify(one.job)}`).toBe(true);
      } else {
        expect((job ?? said).text).toContain(chosen.says ?? "");
        const same = isLike(said.answer, one.answer) && (job === null || isLike(job.answer, one.job));
        expect(same && said.status === one.status, "no difference any more").toBe(false);
        const { undo } = chosen;
        if (undo === undefined) return;
        const undone = typeof undo === "string" ? ask("DELETE", undo) : ask(...undo);
        expect((await undone).status).toBe(200);
      }
    },
  );
});
