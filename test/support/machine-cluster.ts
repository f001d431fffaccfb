import { readdir, readFile } from "node:fs/promises";

import { expect } from "vitest";

import { AUTH, type AgentProcess } from "#test/support/agents.ts";
import { GUEST_MIB, GuestShell } from "#test/support/guest.ts";

/** Writes the same to its disk and to a file in its memory, block after block, until /stop is there. */
const WRITE = [
  "dd if=/dev/vda of=/copy bs=1M count=1 2>/dev/null; rm -f /stop /stopped",
  "(n=0; until [ -e /stop ]; do n=$((n+1)); head -c 4096 /dev/urandom >/block",
  "for to in /copy /dev/vda; do dd if=/block of=$to bs=4096 seek=$((n%256)) conv=notrunc,fsync 2>/dev/null; done; : >/wrote; done; touch /stopped) & true",
].join("; ");
const UNTIL_IT_WRITES = "rm -f /wrote; until [ -e /wrote ]; do usleep 20000; done";
const COMPARE =
  "touch /stop; until [ -e /stopped ]; do usleep 20000; done; dd if=/dev/vda iflag=direct bs=1M count=1 2>/dev/null | cmp - /copy && echo same";

export interface EndedJob {
  readonly status: string;
  /** All that it says: its errors and its log. */
  readonly text: string;
}

interface Shown {
  readonly uuid: string;
  readonly pnode: string;
  readonly snodes: readonly string[];
  readonly status: string;
  readonly replica?: string;
  readonly trouble?: string;
}

/** One guest in a cluster of real agents, as a client of Ganeti's API sees it through one of them. */
export class ClusterGuest {
  readonly name: string;
  readonly #agents: readonly AgentProcess[];
  /** Whom it is asked of. */
  asked: AgentProcess;

  constructor(name: string, agents: readonly AgentProcess[]) {
    this.name = name;
    this.#agents = agents;
    this.asked = agents[0] as AgentProcess;
  }

  /** Comes first: the cluster takes guests from now on, with these disk templates. */
  async allow(templates: readonly string[]): Promise<void> {
    await untilOffered(this.#agents);
    await this.asked.call("/2/modify", {
      method: "PUT",
      auth: AUTH,
      body: { ipolicy: { "disk-templates": templates } },
    });
  }

  /** After an agent was started anew: until all have heard of all, and take orders. */
  untilHeard(): Promise<void> {
    return untilOffered(this.#agents);
  }

  /** Resolves once it has booted. */
  async create(more: object): Promise<void> {
    const wish = {
      __version__: 1,
      mode: "create",
      name: this.name,
      os: "small",
      disks: [{ size: 64 }],
      nics: [{}],
    };
    const body = { ...wish, beparams: { memory: GUEST_MIB }, ignore_ipolicy: true, ...more };
    const { json: id } = await this.asked.post("/2/instances", body);
    const { status, text } = await this.ended(id as number);
    expect(status, text).toBe("success");
    await this.shell();
  }

  async now(): Promise<Shown> {
    return (await this.asked.get(`/2/instances/${this.name}`)).json;
  }

  async host(): Promise<AgentProcess> {
    const { pnode } = await this.now();
    return this.#agents.find(({ name }) => name === pnode) as AgentProcess;
  }

  /** Answers with the job's number. */
  async order(what: string, body: object = {}, method: "PUT" | "POST" = "PUT"): Promise<number> {
    return (await this.asked.call(`/2/instances/${this.name}/${what}`, { method, auth: AUTH, body })).json;
  }

  async does(what: string, body: object = {}, method: "PUT" | "POST" = "PUT"): Promise<void> {
    const { status, text } = await this.ended(await this.order(what, body, method));
    expect(status, text).toBe("success");
  }

  async ended(id: number): Promise<EndedJob> {
    let job = { status: "", text: "" };
    await this.asked.until(`job ${id} has ended`, async () => {
      const { json, text } = await this.asked.get(`/2/jobs/${id}`);
      job = { status: json?.status ?? "", text };
      return ["success", "error", "canceled"].includes(job.status);
    });
    return job;
  }

  /** Begins a migration that takes its time, and resolves with its job once that has said this. */
  async beginMigration(to: AgentProcess, said: string): Promise<number> {
    await this.does("modify", { hvparams: { migration_bandwidth: 2 } });
    const id = await this.order("migrate", { target_node: to.name });
    await this.asked.until(said, async () => (await this.asked.get(`/2/jobs/${id}`)).text.includes(said));
    return id;
  }

  async shell(): Promise<GuestShell> {
    const { asked, name } = this;
    let path = "";
    await asked.until("its console opens", async () => {
      const { status, json } = await asked.post(`/muster/v1/instances/${name}/console`, {});
      path = `/muster/v1/consoles/${json?.session}`;
      return status === 201;
    });
    return GuestShell.at({
      read: async (from) =>
        (await asked.call(`${path}?from=${from}`, { auth: AUTH, timeoutMs: 60_000 })).json,
      write: (data) => asked.post(path, { data }),
    });
  }

  /** Does that while the guest writes, and demands that it is the same guest afterwards, with all that it has written. */
  async throughout(work: () => Promise<void>): Promise<void> {
    await (await this.shell()).run(`${WRITE}; ${UNTIL_IT_WRITES}`);
    await work();
    const shell = await this.shell();
    await shell.run(UNTIL_IT_WRITES);
    expect(await shell.run(COMPARE)).toBe("same");
  }

  /** Its processes on this machine: those of one agent, or of all. */
  qemus(of?: AgentProcess): Promise<readonly number[]> {
    return this.#processes(`guest=${this.name}`, of);
  }

  /** Those that take the writes to its replica. */
  replicaServers(of: AgentProcess): Promise<readonly number[]> {
    return this.#processes(`replica-of-${this.name}`, of);
  }

  async #processes(name: string, of?: AgentProcess): Promise<readonly number[]> {
    const found: number[] = [];
    for (const pid of (await readdir("/proc")).filter((name) => /^\d+$/.test(name))) {
      const read = (file: string) => readFile(`/proc/${pid}/${file}`, "utf8").catch(() => "");
      const line = await read("cmdline");
      if (!line.startsWith("qemu-system") || !line.includes(`${name}\0`)) continue;
      const variables = await read("environ");
      if (
        (of === undefined ? this.#agents : [of]).some(({ dir }) =>
          variables.includes(`MUSTER_INSTANCE=${dir}/`),
        )
      )
        found.push(Number(pid));
    }
    return found;
  }

  /** Resolves once there is one, and all agents are of one mind about it. */
  async untilAlone(host: AgentProcess): Promise<void> {
    await this.asked.until(`it runs on ${host.name} alone`, async () => {
      const { pnode, status } = await this.now();
      const [all, there] = [await this.qemus(), await this.qemus(host)];
      return pnode === host.name && status === "running" && all.length === 1 && there.length === 1;
    });
  }

  async delete(): Promise<void> {
    const body = { shutdown_timeout: 0 };
    const { json: id } = await this.asked.call(`/2/instances/${this.name}`, {
      method: "DELETE",
      auth: AUTH,
      body,
    });
    expect(await this.ended(id as number)).toMatchObject({ status: "success" });
  }
}

/** Until each agent knows that each host can take a guest. */
async function untilOffered(agents: readonly AgentProcess[]): Promise<void> {
  const wish = {
    __version__: 1,
    mode: "create",
    name: "tried",
    os: "small",
    disks: [],
    nics: [],
    ignore_ipolicy: true,
  };
  for (const agent of agents)
    for (const { name } of agents)
      await agent.until(`${name} offers machines`, async () => {
        const { status, json: id } = await agent.post("/2/instances?dry-run=1", {
          ...wish,
          hypervisor: "kvm",
          pnode: name,
        });
        return status === 200 && (await agent.get(`/2/jobs/${id}`)).json.status === "success";
      });
}
