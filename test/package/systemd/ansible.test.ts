import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { runAnsible } from "./control-machine.ts";
import { SystemdHosts } from "./hosts.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";
import { builtPackage } from "./package-setup.ts";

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
    const vars = {
      muster_package: deb,
      muster_admin_password: PASSWORD,
      muster_settings: { backup: { interval_h: 1 } },
    };
    const stdout = await runAnsible(hosts, "ansible-playbook -i HOSTS packaging/ansible/muster.yml", {
      names,
      vars,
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
