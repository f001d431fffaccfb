import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { Type, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { GanetiCluster, type Recording } from "./ganeti-fixture.ts";

// Tests the requests of gnt-cc and prometheus-ganeti-exporter against the types they decode into. Go accepts null for
// any type, but no fraction for an int.

const OrNull = (schema: TSchema) => Type.Union([schema, Type.Null()]);
const Int = OrNull(Type.Integer());
const Text = OrNull(Type.String());
const Bool = OrNull(Type.Boolean());
const List = (schema: TSchema) => OrNull(Type.Array(schema));
const Anything = Type.Unknown();

const Beparams = Type.Object({ vcpus: Int, memory: Int, minmem: Int, maxmem: Int, spindle_use: Int });
const Instance = Type.Object({
  name: Type.String(),
  oper_state: Bool,
  pnode: Text,
  snodes: List(Type.String()),
  custom_nicparams: List(Type.Object({ vlan: Type.Optional(Type.String()) })),
  "disk.names": List(Anything),
  "disk.sizes": List(Type.Integer()),
  "disk.uuids": List(Type.String()),
  disk_template: Type.String(),
  disk_usage: Int,
  network_port: Int,
  "nic.bridges": List(Anything),
  "nic.macs": List(Type.String()),
  "nic.modes": List(Type.String()),
  "nic.names": List(Anything),
  "nic.uuids": List(Type.String()),
  oper_ram: Int,
  oper_vcpus: Int,
  serial_no: Int,
  tags: List(Type.String()),
  beparams: Beparams,
  hvparams: Type.Object({}),
});
const NODE_COUNTS =
  "pinst_cnt sinst_cnt dtotal dfree ctotal mtotal mfree mnode cnodes csockets cnos serial_no";
const Node = Type.Object({
  name: Type.String(),
  ...Object.fromEntries(NODE_COUNTS.split(" ").map((key) => [key, Int])),
  pinst_list: List(Type.String()),
  offline: Type.Boolean(),
  drained: Type.Boolean(),
  role: Type.String(),
  ndparams: Type.Object({ ssh_port: Int, spindle_count: Int, cpu_speed: Int }),
});
const Group = Type.Object({
  uuid: Type.String(),
  name: Type.String(),
  node_cnt: Int,
  node_list: List(Type.String()),
});
const Stamp = OrNull(Type.Tuple([Type.Integer(), Type.Integer()]));
const Job = Type.Object({
  id: Type.Integer(),
  status: Type.String(),
  summary: Type.Array(Type.String(), { minItems: 1 }),
  ops: Type.Array(Type.Object({ OP_ID: Type.String() }), { minItems: 1 }),
  received_ts: Stamp,
  start_ts: Stamp,
  end_ts: Stamp,
});
const Line = Type.Tuple([Type.Number(), Type.Tuple([Type.Number(), Type.Number()]), Anything, Type.String()]);
const Pair = Type.Tuple([Type.Integer(), Anything]);

let cluster: GanetiCluster;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
  const nics = [{}];
  const spec = { __version__: 1, mode: "create", instance_name: "web", os_type: "dummy+one", nics };
  const disks = [{ size: "2G" }];
  const made = await send("POST", "/2/instances", { ...spec, disk_template: "file", disks });
  await cluster.job(made.answer);
});
afterEach(() => cluster[Symbol.asyncDispose]());

const send = (method: Recording["method"], path: string, body?: unknown) =>
  cluster.request({ method, path, user: "writer", body });

const QUERY = "/2/query/instance?fields=name,pnode,snodes,beparams,oper_state,hvparams";

test.each<[path: string, type: TSchema]>([
  ["/2/info", Type.Object({ name: Type.String() })],
  ["/2/nodes?bulk=1", Type.Array(Node, { minItems: 3 })],
  ["/2/nodes/node1.gnt.test", Node],
  ["/2/groups?bulk=1", Type.Array(Group, { minItems: 1 })],
  ["/2/instances", Type.Array(Type.Object({ id: Type.String() }), { minItems: 1 })],
  ["/2/instances?bulk=1", Type.Array(Instance, { minItems: 1 })],
  ["/2/instances/web", Instance],
  ["/2/jobs?bulk=1", Type.Array(Job, { minItems: 1 })],
  ["/2/jobs/1", Type.Intersect([Job, Type.Object({ oplog: Type.Array(Type.Array(Line)) })])],
  [QUERY, Type.Object({ fields: Type.Array(Anything), data: Type.Array(Type.Array(Pair), { minItems: 1 }) })],
])("GET %s matches the clients' types", async (path, type) => {
  const { status, answer: response } = await send("GET", path);
  expect(status).toBe(200);
  expect([...Value.Errors(type, response)]).toEqual([]);
});

test("instance actions accept a null or missing body", async () => {
  for (const [method, order] of [
    ["PUT", "shutdown"],
    ["PUT", "startup"],
    ["POST", "reboot"],
    ["PUT", "migrate"],
    ["PUT", "failover"],
  ] as const)
    for (const body of [null, undefined]) {
      const { text, answer: response } = await send(method, `/2/instances/web/${order}`, body);
      expect(text, order).toMatch(/^\d+\n$/);
      expect((await cluster.job(response)).answer, order).toMatchObject({ status: "success" });
    }
});

test("the console of a process instance is an SSH command", async () => {
  const { registry, membership } = cluster.api;
  const [instance] = registry.state.instances.values();
  const host = registry.state.members.get(instance?.host ?? "");
  const report = membership.view(instance?.host ?? "").report;
  if (instance === undefined || host === undefined || report?.instances === undefined) throw new Error();
  registry.state.instances.set(instance.uuid, { ...instance, kind: "process" });
  membership.receive({ ...report, instances: { ...report.instances, output: "/var/lib/muster/instances" } });
  const { answer: response } = await send("GET", "/2/instances/web/console");
  const file = `/var/lib/muster/instances/${instance.uuid}/output.log`;
  expect(response).toEqual({
    instance: "web",
    kind: "ssh",
    host: host.addr,
    user: "root",
    command: ["tail", "-n", "200", "-F", file],
  });
});

const read = async (path: string) => (await send("GET", path)).answer as Readonly<Record<string, object>>;

describe("writing back values from a GET", () => {
  const job = async (method: Recording["method"], path: string, body: unknown) => {
    const { text, answer: response } = await send(method, path, body);
    expect(text, path).toMatch(/^\d+\n$/);
    return (await cluster.job(response)).answer;
  };
  const node = "/2/nodes/node2.gnt.test";

  test("accepts cluster parameters with one value changed", async () => {
    const info = await read("/2/info");
    const { hvparams, osparams, enabled_hypervisors, vg_name, diskparams, uid_pool, ndparams } = info;
    const same = { hvparams, osparams, enabled_hypervisors, vg_name, diskparams, uid_pool };
    const changed = { ...same, ndparams: { ...ndparams, cpu_speed: 2 } };
    expect(await job("PUT", "/2/modify", changed)).toMatchObject({ status: "success" });
    expect((await read("/2/info"))["ndparams"]).toEqual({ ...ndparams, cpu_speed: 2 });

    const other = await send("PUT", "/2/modify", { ...same, enabled_hypervisors: ["kvm"] });
    expect([other.status, other.text]).toEqual([400, expect.stringContaining("enabled_hypervisors")]);
  });

  test("accepts node parameters", async () => {
    const { master_capable, vm_capable, secondary_ip, ndparams } = await read(node);
    const changed = { master_capable, vm_capable, secondary_ip, ndparams: { ...ndparams, spindle_count: 7 } };
    expect(await job("POST", `${node}/modify`, changed)).toMatchObject({ status: "success" });
    expect((await read(node))["ndparams"]).toEqual(changed.ndparams);
  });

  test("accepts group parameters", async () => {
    const { alloc_policy, ndparams, ipolicy, diskparams } = await read("/2/groups/default");
    const body = { alloc_policy, ndparams, ipolicy, diskparams };
    expect(await job("PUT", "/2/groups/default/modify", body)).toMatchObject({ status: "success" });
  });

  test.each([
    ["secondary_ip", { secondary_ip: "192.0.2.77", drained: false }],
    ["powered", { powered: false, drained: false }],
    ["ssh_port", { ndparams: { ssh_port: 2222 } }],
  ])("rejects a change to a node's read-only %s", async (key, body) => {
    const { status, text } = await send("POST", `${node}/modify`, body);
    expect([status, text]).toEqual([400, expect.stringContaining(key)]);
  });
});

test("treats null as unset, including in nested parameters", async () => {
  const beparams = { memory: 256, minmem: null, maxmem: null, vcpus: null };
  const rest = {
    osparams: { mode: null },
    hvparams: { kernel_path: null },
    disks: [{ size: "1G" }],
    nics: [{}],
  };
  const spec = { __version__: 1, mode: "create", name: "frugal", os: "dummy+one", beparams, ...rest };
  const creation = await cluster.job((await send("POST", "/2/instances", spec)).answer);
  expect(creation.answer).toMatchObject({ opresult: [["node1.gnt.test"]] });
  expect(await read("/2/instances/frugal")).toMatchObject({
    beparams: { memory: 256, minmem: 256, vcpus: 1 },
    custom_osparams: {},
  });
  const change = { beparams: { memory: null, vcpus: 2 }, hvparams: { kernel_path: null } };
  const { answer: response } = await cluster.job(
    (await send("PUT", "/2/instances/frugal/modify", change)).answer,
  );
  expect(response).toMatchObject({ opresult: [[["be/vcpus", 2]]] });
});

test("accepts whitespace around field names, and as many fields as Ganeti has", async () => {
  const { fields: named } = await read("/2/query/node?fields=name,%20role%09,name%20");
  expect(named).toMatchObject([{ name: "name" }, { name: "role" }, { name: "name" }]);
  const fields = Array.from({ length: 292 }, (_, i) => `hv/${i}`);
  const all = await send("PUT", "/2/query/instance", { fields });
  expect(all.answer).toMatchObject({ fields: fields.map((name) => ({ name })) });
  const storage = await send(
    "GET",
    "/2/nodes/node1.gnt.test/storage?storage_type=file&output_fields=name,%20size",
  );
  expect(storage.text).toMatch(/^\d+\n$/);
});
