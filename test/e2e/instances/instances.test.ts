import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, open, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";

import {
  AUTH,
  formCluster,
  leaderOf,
  MUSTER,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { makeRootArchive, CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

const COUNT = 8;
const HAS_CONTAINERS = CONTAINER_SKIP_REASON === null;
/** Container command that counts its boots in a file on its disk. */
const COUNTER = 'echo >>/lives; sync /lives /; echo "life $(wc -l </lives)"; exec sleep 100088';

let fleet: TestFleet;
let agents: AgentProcess[] = [];
/** Temporary directory for the log of instance starts and for the storage shared by all hosts. */
let directory: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-begun-"));
  await mkdir(join(directory, "shared"));
  fleet = await TestFleet.create();
  const program = `echo "$INSTANCE_NAME" >>${directory}/began; echo lived >>lives; exec sleep 100000`;
  const images = [
    { name: "one", command: ["sh", "-c", program] },
    ...(HAS_CONTAINERS
      ? [{ name: "box", image: makeRootArchive(directory), command: ["sh", "-c", COUNTER] }]
      : []),
  ];
  const settings = {
    MUSTER_IMAGES: JSON.stringify(images),
    MUSTER_SHARED_PATH: join(directory, "shared"),
  };
  agents = await Promise.all([1, 2, 3].map(() => fleet.add(settings)));
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  for (const agent of agents)
    await agent.until("there can be instances", async () => {
      const { json: systemsNow } = await agent.get("/2/os");
      return systemsNow?.length === images.length;
    });
});

beforeEach(() => untilVoters(agents, 3));

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
  await rm(directory, { recursive: true });
});

/** Returns the leader and one other agent. */
async function leaderAndOther(): Promise<readonly [AgentProcess, AgentProcess]> {
  const leader = await leaderOf(agents);
  return [leader, agents.find((agent) => agent !== leader) as AgentProcess];
}

async function jobsAt(agent: AgentProcess): Promise<{ readonly id: number; readonly status: string }[]> {
  return (await agent.get("/2/jobs?bulk=1")).json;
}

async function deleteAll(agent: AgentProcess): Promise<void> {
  const names = (await agent.get("/2/instances")).json as { readonly id: string }[];
  for (const { id } of names) await agent.call(`/2/instances/${id}`, { method: "DELETE", auth: AUTH });
  await agent.until("all are gone", async () => (await agent.get("/2/instances")).json?.length === 0);
}

/** Creates an instance, first waiting until a dry run of the creation succeeds. */
async function createInstance(name: string, asked: AgentProcess, spec: object): Promise<ClusterGuest> {
  const guest = new ClusterGuest(name, agents);
  guest.asked = asked;
  const body = {
    __version__: 1,
    mode: "create",
    name,
    disks: [{ size: 16 }],
    nics: [],
    ignore_ipolicy: true,
  };
  const order = async (query: string) =>
    guest.ended((await asked.post(`/2/instances${query}`, { ...body, ...spec })).json);
  await asked.until("its host offers it", async () => (await order("?dry-run=1")).status === "success");
  expect(await order("")).toMatchObject({ status: "success" });
  return guest;
}

/** Starts `muster instances console` and waits until it prints `text`. */
async function openConsole({ name, asked }: ClusterGuest, text: string) {
  const args = [MUSTER, "instances", "console", name, "--url", `unix:${asked.socketPath}`];
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "pipe"] });
  const closed = once(child, "close");
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream.on("data", (bytes: Buffer) => (output += String(bytes)));
  await asked.until(`${name} says ${text}`, async () => output.includes(text) || child.exitCode !== null);
  expect(output).toContain(text);
  return { leave: () => child.kill("SIGINT"), all: closed.then(() => output) };
}

/** Follows the manual for a permanently lost host: recreates one of its instances and deletes another. */
async function abandonHost(host: AgentProcess, asked: AgentProcess): Promise<void> {
  await asked.until(
    "it is missed",
    async () => (await asked.get("/2/instances/anew")).json?.status === "ERROR_nodedown",
  );
  expect(await runShellOn(asked, "muster instances show anew")).toContain("host down");
  await runShellOn(asked, `${mentioned("muster instances rebuild")} anew --force`);
  await asked.until("it runs on another host", async () => {
    const { status, pnode } = (await asked.get("/2/instances/anew")).json;
    return status === "running" && pnode !== host.name;
  });
  await runShellOn(asked, `${mentioned("muster instances delete --force")} gone`);
  expect((await asked.get("/2/instances/gone")).status).toBe(404);
}

test("each instance is created exactly once when the leader is killed during creation", async () => {
  const [leader, other] = await leaderAndOther();
  const spec = { __version__: 1, mode: "create", os_type: "one", disk_template: "file" };
  const earlierJobs = new Set((await jobsAt(leader)).map(({ id }) => id));
  const names = Array.from({ length: COUNT }, (_, i) => `web${i}`);
  for (const [i, name] of names.entries()) {
    // Submit sequentially, so that the leader dies while hosts are still creating some instances.
    if (i === COUNT / 2) void leader.stop("SIGKILL");
    await other.until(`${name} is asked for`, async () => {
      const body = { ...spec, instance_name: name, disks: [{ size: 1024 }], nics: [{}] };
      return (await other.post("/2/instances", body)).status === 200;
    });
  }
  await leader.start();
  // A request whose response was lost was retried; its second job fails because the instance exists.
  const jobs = async () => (await jobsAt(other)).filter(({ id }) => !earlierJobs.has(id));
  await other.until("all jobs have ended", async () =>
    (await jobs()).every(({ status }) => status === "success" || status === "error"),
  );
  expect((await jobs()).filter(({ status }) => status === "success")).toHaveLength(COUNT);
  for (const name of names)
    await other.until(`${name} runs`, async () => {
      return (await other.get(`/2/instances/${name}`)).json?.status === "running";
    });
  const began = (await readFile(join(directory, "began"), "utf8")).trim().split("\n");
  expect(began.filter((name) => name.startsWith("web")).toSorted(), "each was started once").toEqual(names);
  await deleteAll(other);
});

test("an instance on shared storage fails over with its disks", async () => {
  const [leader, asked] = await leaderAndOther();
  const templates = { "disk-templates": ["diskless", "file", "sharedfile"] };
  const { status } = await asked.call("/2/modify", {
    method: "PUT",
    auth: AUTH,
    body: { ipolicy: templates },
  });
  expect(status).toBe(200);
  const host = agents.find((agent) => agent !== leader && agent !== asked) as AgentProcess;
  const spec = {
    __version__: 1,
    mode: "create",
    os_type: "one",
    disk_template: "sharedfile",
    pnode: host.name,
  };
  await createInstance("kept", asked, {
    ...spec,
    disks: [{ size: 1024 }],
    nics: [{}],
    ignore_ipolicy: false,
  });
  const now = async () => (await asked.get("/2/instances/kept")).json;
  await asked.until("it runs", async () => (await now())?.status === "running");
  const { uuid } = await now();
  const disks = join(directory, "shared", uuid as string);
  const [name] = (await readdir(disks)).filter((one) => one.startsWith("disk-"));
  await writeFile(join(disks, String(name)), "precious", { flag: "r+" });
  // A container fails over at the same time. It must never run twice, or both would mount the same disk.
  const box = HAS_CONTAINERS && (await createInstance("box", asked, { ...spec, os_type: "box" }));
  if (box) (await openConsole(box, "life 1")).leave();
  // Instances with local disks wait for their host until an operator abandons it.
  for (const own of ["anew", "gone"])
    await runShellOn(
      asked,
      `muster instances create ${own} --image one --disk 1G --disk-template file --on ${host.name}`,
    );
  await host.stop("SIGKILL");
  // Abandon the host concurrently with the failover, since both wait for the same fence.
  const givenUp = abandonHost(host, asked);
  givenUp.catch(() => undefined);
  if (box) {
    await asked.until("the container runs elsewhere", async () => {
      const { stdout } = await promisify(execFile)("ps", ["-eo", "args"]);
      expect(stdout.match(/^sleep 100088$/gm)?.length ?? 0).toBeLessThan(2);
      const { status: state, pnode } = await box.info();
      return state === "running" && pnode !== host.name;
    });
    (await openConsole(box, "life 2")).leave();
  }
  await asked.until("it runs elsewhere", async () => {
    const { status: state, pnode } = await now();
    return state === "running" && pnode !== host.name;
  });
  await asked.until("its program has begun there", async () => {
    return (await readFile(join(disks, "home", "lives"), "utf8")) === "lived\nlived\n";
  });
  await using disk = await open(join(disks, String(name)));
  expect((await disk.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString()).toBe("precious");
  await givenUp;
  await host.start();
  await deleteAll(asked);
  await asked.until(
    "nothing of it is left",
    async () => !(await readdir(join(directory, "shared"))).includes(uuid),
  );
});

test.skipIf(!HAS_CONTAINERS)(
  CONTAINER_SKIP_REASON ??
    "a container is watched through another agent, exported, and imported there with its files",
  async () => {
    const [host, asked] = await leaderAndOther();
    const box = await createInstance("first", asked, {
      os_type: "box",
      disk_template: "file",
      pnode: host.name,
    });
    const watched = await openConsole(box, "life 1");
    const screen = await asked.post("/muster/v1/instances/first/console", { kind: "vnc" });
    expect(screen.text).toContain("only virtual machines have a screen");
    await asked.untilLogged('"action":"console.open","objects":"instances/first from/unix"');
    expect((await asked.get("/2/instances/first/console")).json.command).toContain("console");
    await box.runJob("shutdown");
    expect(await watched.all).toMatch(/^life 1\n.*the instance stopped/m);
    await box.runJob("export", { mode: "local", destination: asked.name });
    const spec = { mode: "import", src_path: "first", disks: [], disk_template: "file", pnode: asked.name };
    (await openConsole(await createInstance("copy", asked, spec), "life 2")).leave();
    await deleteAll(asked);
  },
);
