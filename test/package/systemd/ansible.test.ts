import { execFile } from "node:child_process";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { builtPackage, ROOT } from "./package-setup.ts";

const deb = builtPackage();
const PASSWORD = "choose a long one";

describe.skipIf(deb === "")("Ansible role", () => {
  let hosts: SystemdHosts;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(3);
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  /** Runs the playbook and returns the number of changed tasks per host. */
  async function runPlaybook(names: readonly string[]): Promise<readonly number[]> {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-ansible-"));
    const inventory = join(dir.path, "hosts.json");
    const vars = {
      ansible_become: false,
      ansible_python_interpreter: "/usr/bin/python3",
      ansible_ssh_executable: join(ROOT, "test/package/systemd/ssh.sh"),
      ansible_ssh_transfer_method: "piped",
      muster_package: deb,
      muster_admin_password: PASSWORD,
      muster_settings: { backup: { interval_h: 1 } },
    };
    const members = Object.fromEntries(names.map((name) => [name, { muster_rack: `rack-${name}` }]));
    await writeFile(inventory, JSON.stringify({ muster: { hosts: members, vars } }));
    const { stdout } = await promisify(execFile)(
      "ansible-playbook",
      ["--inventory", inventory, join(ROOT, "packaging/ansible/muster.yml")],
      {
        env: {
          PATH: "/usr/bin:/bin",
          HOME: dir.path,
          LC_ALL: "C.UTF-8",
          ANSIBLE_CONFIG: join(ROOT, "packaging/ansible/ansible.cfg"),
          ANSIBLE_PIPELINING: "1",
          ANSIBLE_SSH_ARGS: "",
          ...hosts.env,
        },
      },
    ).catch((error: Error & { readonly stdout?: string }) => {
      throw new Error(`${error.message}\n${error.stdout ?? ""}`, { cause: error });
    });
    const logs = await Promise.all(names.map((name) => hosts.run(name, "journalctl --no-pager")));
    for (const secret of [PASSWORD, "muster1."]) expect([stdout, ...logs].join("\n")).not.toContain(secret);
    return [...stdout.matchAll(/ changed=(\d+) /g)].map(([, count]) => Number(count));
  }

  test("creates a cluster, adds a host and is idempotent", async () => {
    const two = NAMES.slice(0, 2);
    expect(Math.min(...(await runPlaybook(two)))).toBeGreaterThan(0);
    await untilAlive(hosts, 2);
    const [first, second, third = 0] = await runPlaybook(NAMES);
    expect([first, second]).toEqual([0, 0]);
    expect(third).toBeGreaterThan(0);
    await untilAlive(hosts, 3);
    expect(await runPlaybook(NAMES)).toEqual([0, 0, 0]);
  });
});
