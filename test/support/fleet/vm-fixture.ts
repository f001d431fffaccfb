import { readdir, readFile } from "node:fs/promises";

import { expect } from "vitest";

import { AUTH, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { GUEST_MIB, GuestShell } from "#test/support/instances/vm-guest.ts";

/** Guest script that writes identical blocks to the disk and to an in-memory file until `/stop` exists. */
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
  /** The job's full API response, including errors and log. */
  readonly text: string;
}

interface InstanceView {
  readonly uuid: string;
  readonly pnode: string;
  readonly snodes: readonly string[];
  readonly status: string;
  readonly replica?: string;
  readonly trouble?: string;
}

/** A VM in a cluster of real agents, controlled through the Ganeti API. */
export class ClusterGuest {
  readonly name: string;
  readonly #agents: readonly AgentProcess[];
  /** The agent that receives the API requests. */
  asked: AgentProcess;

  constructor(name: string, agents: readonly AgentProcess[]) {
    this.name = name;
    this.#agents = agents;
    this.asked = agents[0] as AgentProcess;
  }

  /** Waits until all hosts can run VMs and enables the disk templates. Call it before `create`. */
  async enableDiskTemplates(templates: readonly string[]): Promise<void> {
    await untilOffered(this.#agents);
    await this.asked.call("/2/modify", {
      method: "PUT",
      auth: AUTH,
      body: { ipolicy: { "disk-templates": templates } },
    });
  }

  /** After an agent restart, waits until every agent can place a VM on every host. */
  untilHostsReady(): Promise<void> {
    return untilOffered(this.#agents);
  }

  /** Creates the VM and waits until it has booted. */
  async create(more: object): Promise<void> {
    const spec = {
      __version__: 1,
      mode: "create",
      name: this.name,
      os: "small",
      disks: [{ size: 64 }],
      nics: [{}],
    };
    const body = { ...spec, beparams: { memory: GUEST_MIB }, ignore_ipolicy: true, ...more };
    const { json: id } = await this.asked.post("/2/instances", body);
    const { status, text } = await this.ended(id as number);
    expect(status, text).toBe("success");
    await this.shell();
  }

  async info(): Promise<InstanceView> {
    return (await this.asked.get(`/2/instances/${this.name}`)).json;
  }

  async host(): Promise<AgentProcess> {
    const { pnode } = await this.info();
    return this.#agents.find(({ name }) => name === pnode) as AgentProcess;
  }

  /** Submits an operation on the VM and returns the job id. */
  async submitJob(what: string, body: object = {}, method: "PUT" | "POST" = "PUT"): Promise<number> {
    return (await this.asked.call(`/2/instances/${this.name}/${what}`, { method, auth: AUTH, body })).json;
  }

  async runJob(what: string, body: object = {}, method: "PUT" | "POST" = "PUT"): Promise<void> {
    const { status, text } = await this.ended(await this.submitJob(what, body, method));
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

  /** Starts a throttled migration and returns its job id once the job's log contains `logText`. */
  async beginMigration(to: AgentProcess, logText: string): Promise<number> {
    await this.runJob("modify", { hvparams: { migration_bandwidth: 2 } });
    const id = await this.submitJob("migrate", { target_node: to.name });
    const job = async () => (await this.asked.get(`/2/jobs/${id}`)).text;
    await expect.poll(job, { timeout: 60_000 }).toContain(logText);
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
    return GuestShell.connect({
      read: async (from) =>
        (await asked.call(`${path}?from=${from}`, { auth: AUTH, timeoutMs: 60_000 })).json,
      write: (data) => asked.post(path, { data }),
    });
  }

  /** Runs `work` while the guest writes to disk, then asserts that it did not reboot or lose a write. */
  async whileWriting(work: () => Promise<void>): Promise<void> {
    await (await this.shell()).run(`${WRITE}; ${UNTIL_IT_WRITES}`);
    await work();
    const shell = await this.shell();
    await shell.run(UNTIL_IT_WRITES);
    expect(await shell.run(COMPARE)).toBe("same");
  }

  /** Returns the pids of the VM's QEMU processes under one agent, or under all. */
  qemuPids(of?: AgentProcess): Promise<readonly number[]> {
    return this.#processes(`guest=${this.name}`, of);
  }

  /** Returns the pids of the processes that receive writes for the VM's disk replica. */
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

  /** Waits until the VM has exactly one QEMU process, on `host`, and the API reports it running there. */
  async untilRunningOnlyOn(host: AgentProcess): Promise<void> {
    await this.asked.until(`it runs on ${host.name} alone`, async () => {
      const { pnode, status } = await this.info();
      const [all, there] = [await this.qemuPids(), await this.qemuPids(host)];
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

/** Waits until every agent can place a VM on every host. */
async function untilOffered(agents: readonly AgentProcess[]): Promise<void> {
  const spec = {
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
          ...spec,
          hypervisor: "kvm",
          pnode: name,
        });
        return status === 200 && (await agent.get(`/2/jobs/${id}`)).json.status === "success";
      });
}
