import { expect } from "vitest";

import { AUTH } from "#test/support/fleet/agent-processes.ts";
import { GUEST_MIB } from "#test/support/instances/vm-guest.ts";
import type { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";

/** Hypervisor parameters that Ganeti Web Manager reads from the cluster (wizard) or an instance (templates). */
const PARAMETERS =
  "boot_order cdrom_image_path cdrom2_image_path disk_type kernel_path nic_type root_path serial_console";

/**
 * Reproduces the requests of Ganeti Web Manager, which itself needs Python 2. Taken from
 * github.com/osuosl/ganeti_webmgr: utils/client.py, ganeti_web/backend/templates.py, and the node and virtual machine
 * models.
 */
export class GanetiWebManager {
  readonly #through: Pick<ClusterGuest, "asked" | "ended">;

  constructor(through: Pick<ClusterGuest, "asked" | "ended">) {
    this.#through = through;
  }

  /** Creates a VM with the wizard's defaults and "Do not boot the VM" selected. */
  async create(name: string, chosen: { readonly os: string; readonly pnode: string }): Promise<void> {
    const info = await this.#request("GET", "info");
    expect(await this.#request("GET", "os")).toContain(chosen.os);
    expect(await this.#request("GET", "features")).toContain("instance-create-reqv1");
    const defaults = info.hvparams.kvm;
    expect(Object.keys(defaults)).toEqual(expect.arrayContaining(PARAMETERS.split(" ")));
    await this.#runJob("POST", "instances", {
      __version__: 1,
      mode: "create",
      name,
      disk_template: "file",
      disks: [{ size: 1024 }],
      nics: [{ link: "br0", mode: "bridged" }],
      hypervisor: info.default_hypervisor,
      ip_check: false,
      name_check: false,
      beparams: { vcpus: info.beparams.default.vcpus, minmem: GUEST_MIB, maxmem: GUEST_MIB },
      no_install: false,
      start: false,
      hvparams: Object.fromEntries(PARAMETERS.split(" ").map((key) => [key, defaults[key]])),
      ...chosen,
    });
    await this.#runJob("PUT", `instances/${name}/tags?tag=gwm%3Aowner%3A1&dry-run=0`);
  }

  /** Fetches an instance and asserts that it has every field that Ganeti Web Manager reads. */
  async instance(name: string): Promise<{ readonly pnode: string; readonly status: string }> {
    const found = await this.#request("GET", `instances/${name}`);
    const [number, list] = [expect.any(Number), expect.any(Array)];
    expect(found).toMatchObject({
      beparams: { memory: number, vcpus: number },
      hvparams: Object.fromEntries(PARAMETERS.split(" ").map((key) => [key, expect.anything()])),
      "disk.sizes": [1024],
      "nic.modes": ["bridged"],
      "nic.links": ["br0"],
      snodes: list,
      tags: ["gwm:owner:1"],
      mtime: number,
    });
    return { pnode: found.pnode, status: found.status };
  }

  /** Returns the command that Ganeti Web Manager's console proxy would run on the node. */
  async console(name: string): Promise<readonly string[]> {
    expect(await this.#request("GET", `instances/${name}`)).toHaveProperty("network_port");
    return (await this.#request("GET", `instances/${name}/console`)).command;
  }

  async migrate(name: string): Promise<void> {
    await this.#runJob("PUT", `instances/${name}/migrate`, { mode: "live", cleanup: false });
  }

  async migrateNode(node: string): Promise<void> {
    expect(await this.#request("GET", "features")).toContain("node-migrate-reqv1");
    await this.#runJobWithChildren(`nodes/${node}/migrate?dry-run=0`, { mode: "live" });
  }

  async evacuate(node: string): Promise<void> {
    expect(await this.#request("GET", "features")).toContain("node-evac-res1");
    const { default_iallocator: iallocator } = await this.#request("GET", "info");
    await this.#runJobWithChildren(`nodes/${node}/evacuate?dry-run=0&iallocator=${iallocator}`, {
      early_release: false,
      iallocator,
    });
  }

  async #request(method: "GET" | "POST" | "PUT", path: string, body?: object) {
    const options = { method, auth: AUTH, ...(body && { body }) };
    const { status, text, json } = await this.#through.asked.call(`/2/${path}`, options);
    expect(status, text).toBe(200);
    return json;
  }

  async #waitForSuccess(id: number): Promise<string> {
    const { status, text } = await this.#through.ended(id);
    expect(status, text).toBe("success");
    return text;
  }

  async #runJob(method: "POST" | "PUT", path: string, body?: object): Promise<string> {
    return this.#waitForSuccess(await this.#request(method, path, body));
  }

  /** Runs a job and waits for the jobs that it submits. */
  async #runJobWithChildren(path: string, body: object): Promise<void> {
    for (const [, id] of JSON.parse(await this.#runJob("POST", path, body)).opresult[0].jobs)
      await this.#waitForSuccess(id);
  }
}
