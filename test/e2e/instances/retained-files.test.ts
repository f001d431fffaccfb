import { execFileSync } from "node:child_process";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { InstanceSummary, RetainedFileList } from "#shared/contract/workloads.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { makeOciLayout, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { GUEST_MIB, makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { commandsOf, printed } from "#test/support/manual/doc-commands.ts";

// Removes data with manifests, and gets it back with the commands that their plans print.

const LONG = { timeout: 90_000, interval: 200 };
const HAS_CONTAINERS = (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) === null;
/** Signs each empty disk and its directory with its name, and prints all signatures. */
const SIGNER = `for file in $(env | sed -n 's/^DISK_[0-9]*_PATH=//p' | sort) note; do
  [ -n "$(head -c 1 "$file" 2>&- | tr -d '\\0')" ] || echo "$INSTANCE_NAME/$OSP_ROUND" 1<>"$file"; done
echo "signed:" $(for file in $DISK_0_PATH $DISK_1_PATH note; do head -n 1 "$file"; done); exec sleep 999`;

const stack = new AsyncDisposableStack();
const agents: AgentProcess[] = [];
let own: AgentProcess;
let root: string;

const typed = (script: string) => runShellOn(own, script, root);
const signer = (round: number, more: object = {}) => ({
  image: "signer",
  memory: "128M",
  disks: ["1G"],
  params: { round: String(round) },
  ...more,
});

/** Applies a manifest, and returns its plan. */
async function apply(manifest: object): Promise<string> {
  await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
  return typed(`muster apply -f cluster.json --prune --force`);
}

function commandIn(plan: string, beginning: string): string {
  return new RegExp(`\`(${beginning}[^\`]*)\``).exec(plan)?.[1] ?? expect.fail(`no ${beginning} in: ${plan}`);
}

const untilSigned = (name: string, signatures: string) =>
  vi.waitFor(async () => {
    const lines = (await typed(`muster logs ${name}`)).match(/signed: .*/g);
    expect(lines?.at(-1)).toBe(`signed: ${signatures}`);
  }, LONG);
const retained = async (name: string) =>
  (JSON.parse(await typed(`muster instances retained ${name} --json`)) as RetainedFileList).files;

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  ({ root } = fleet);
  const images: object[] = [{ name: "signer", command: ["sh", "-c", SIGNER] }];
  if (HAS_CONTAINERS) {
    const layout = makeOciLayout(root);
    execFileSync("umoci", ["config", "--image", `${layout}:1`, "--config.user", "0"]);
    execFileSync("tar", ["-czf", "oci.tgz", "-C", layout, "."], { cwd: root });
    for (const name of ["shop", "shop2"])
      images.push({ name, kind: "container", image: join(root, "oci.tgz") });
  }
  if (VM_SKIP_REASON === null) {
    execFileSync("mkfs.ext4", ["-q", "ext4", "16M"], { cwd: root });
    images.push({ name: "small", image: join(root, "ext4"), ...(await makeGuest(root)) });
  }
  await mkdir(join(root, "shared"));
  const env = { MUSTER_IMAGES: JSON.stringify(images), MUSTER_SHARED_PATH: join(root, "shared") };
  for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add(env));
  [own] = agents as [AgentProcess];
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  await new ClusterGuest("", agents).enableDiskTemplates(["diskless", "file", "sharedfile", "drbd"]);
});
afterAll(() => stack.disposeAsync());

test.each(["file", "sharedfile"])(
  "a renamed program gets its %s disk back on another host",
  async (disk_template) => {
    const [before, after] = [`old-${disk_template}`, `new-${disk_template}`];
    await apply({ instances: {} });
    await apply({ instances: { [before]: signer(1, { disk_template, host: agents[1]?.name }) } });
    await untilSigned(before, `${before}/1 ${before}/1`);
    const plan = await apply({ instances: { [after]: signer(2, { disk_template, host: agents[2]?.name }) } });
    await untilSigned(after, `${after}/2 ${after}/2`);
    expect(await retained(before)).toMatchObject([{ disks_mib: [1024], has_directory: true }]);

    const undo = /retained as (\S+),/.exec(
      await typed(commandIn(plan, `muster instances restore ${after}`)),
    )?.[1];
    await untilSigned(after, `${before}/1 ${before}/1`);
    await typed(`muster instances restore ${after} --retained ${undo}`);
    await untilSigned(after, `${after}/2 ${after}/2`);

    await typed(`muster instances delete ${after} --force`);
    expect(await retained(after)).toEqual([]);
  },
);

test("a dropped disk and a pruned instance come back, each by itself", async () => {
  const disks = ["root", "logs"].map((name) => ({ name, size: "1G" }));
  await apply({ instances: { ledger: signer(1, { disks }) } });
  await untilSigned("ledger", "ledger/1 ledger/1 ledger/1");
  const dropping = await apply({ instances: { ledger: signer(1, { disks: disks.slice(0, 1) }) } });
  const pruning = await apply({ instances: {} });
  await apply({ instances: { ledger: signer(2, { disks }) } });
  await untilSigned("ledger", "ledger/2 ledger/2 ledger/2");

  await typed(commandIn(dropping, "muster instances restore"));
  await untilSigned("ledger", "ledger/2 ledger/1 ledger/2");
  const id = commandIn(pruning, "muster instances restore").split(" ").at(-1) ?? "";
  const [list, restore] = commandsOf(printed("APPLY", "muster instances retained", { ID: id }), 2);
  expect(await typed(list)).toMatch(
    new RegExp(String.raw`^${id} +ledger .* disk \(1.0 GiB\), directory`, "m"),
  );
  await typed(restore);
  await untilSigned("ledger", "ledger/1 ledger/1 ledger/1");
  await expect(typed("muster instances restore ledger --retained gone.1")).rejects.toThrow(
    "muster instances retained",
  );
});

test("a scaling group's instances come back after it shrinks, gets a new release or is renamed", async () => {
  const group = (round: number, size: number) => signer(round, { size, update: { min_healthy_s: 0 } });
  const names = async () =>
    ((await own.get("/muster/v1/instances")).json.instances as InstanceSummary[]).map(({ name }) => name);
  await apply({ instances: {}, scaling_groups: { web: group(1, 2) } });
  for (const name of await names()) await untilSigned(name, `${name}/1 ${name}/1`);
  const plans = [
    await apply({ scaling_groups: { web: group(1, 1) } }),
    await apply({ scaling_groups: { web: group(2, 1) } }),
  ];
  await untilSigned("web-3", "web-3/2 web-3/2");
  plans.push(await apply({ scaling_groups: { shop: group(3, 1) } }));
  for (const plan of plans) {
    const name = /^Instance (web-\d) is/m.exec(plan)?.[1];
    await typed(commandIn(plan, "muster instances restore").replace("NAME", "shop-1"));
    const signature = `${name}/${name === "web-3" ? 2 : 1}`;
    await untilSigned("shop-1", `${signature} ${signature}`);
  }
  await typed("muster scaling-groups delete shop --force");
  expect(await retained("shop-1")).toEqual([]);
});

test("a pruned database comes back after another has taken its name", async () => {
  const redis = (name: string, command: string) =>
    own.get(`/muster/v1/databases/sets/${name}`).then(({ json }) => {
      const url = `redis://${json.user}:${json.password}@${own.address}:${json.port}`;
      return typed(`redis-cli --no-auth-warning -u '${url}' ${command}`);
    });
  const databases = { shop: { replicas: 1 } };
  await apply({ databases });
  await vi.waitFor(async () => expect(await redis("shop", "set rows kept")).toBe("OK\n"), LONG);
  const plan = await apply({ databases: {} });
  await apply({ databases });
  await vi.waitFor(() => typed("muster databases backup shop"), LONG);
  await typed(commandIn(plan, "muster databases create").replace("shop", "former"));
  await vi.waitFor(async () => expect(await redis("former", "get rows")).toBe("kept\n"), LONG);
  await apply({ databases: {} });
});

test.runIf(HAS_CONTAINERS)(
  "a container gets back its volume after a rename, and its root disk after a new image",
  async () => {
    const inside = (name: string, script: string) =>
      vi.waitFor(() => typed(`muster instances exec ${name} -- sh -c '${script}' </dev/null`), LONG);
    const withVolume = { image: "shop", volumes: { "/data": "1G" } };
    const withRoot = { image: "shop", disks: ["1G"], volumes: { "/data": "1G" } };
    await apply({ instances: { box: { ...withVolume, host: agents[1]?.name }, pet: withRoot } });
    await inside("box", "echo rows >/data/file");
    await inside("pet", "echo rows >/file && echo old >/data/file");
    const instances = {
      crate: { ...withVolume, host: agents[2]?.name },
      pet: { ...withRoot, image: "shop2" },
    };
    const plan = await apply({ instances });
    await inside("pet", "! ls /file && echo new >/data/file");
    for (const name of ["crate", "pet"]) await typed(commandIn(plan, `muster instances restore ${name}`));
    expect(await inside("crate", "cat /data/file")).toBe("rows\n");
    expect(await inside("pet", "cat /file /data/file")).toBe("rows\nnew\n");
    await apply({ instances: {} });
  },
);

test.runIf(VM_SKIP_REASON === null).each([{ disk_format: "qcow2" }, { disk_template: "drbd" }])(
  "a renamed VM with %j gets its disk back",
  async (storage) => {
    const inside = async (name: string, script: string) =>
      (await new ClusterGuest(name, agents).shell()).run(script);
    const vm = { image: "small", memory: GUEST_MIB, disks: ["1G", "1G"], ...storage };
    await apply({ instances: { vm1: vm } });
    await inside("vm1", "echo rows | dd of=/dev/vdb conv=fsync 2>/dev/null");
    await new ClusterGuest("vm1", agents).runJob("shutdown", { timeout: 0 });
    const plan = await apply({ instances: { vm2: { ...vm, state: "down" } } });
    await typed(`${commandIn(plan, "muster instances restore vm2")}; muster instances start vm2`);
    expect(await inside("vm2", "head -n 1 /dev/vdb")).toBe("rows");
    await new ClusterGuest("vm2", agents).delete();
  },
);
