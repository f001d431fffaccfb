import { mkdir, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect } from "vitest";

import { AUTH, formCluster, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";

import type { NetnsHarness } from "./harness.ts";
import { run } from "./run-command.ts";
import { untilAllAlive } from "./expectations.ts";
import { scenario } from "./scenario.ts";

// Tests how network faults affect a real VM on hosts that each have a bridge.

const ADDRESS = "10.77.0.200";

function runOn({ network }: NetnsHarness, host: number, command: string): Promise<string> {
  const [program = "", ...args] = network.onHost(host);
  return run(program, ...args, ...command.split(" "));
}

/** Starts three hosts with a VM on the first. API requests go to the third. */
async function startGuestCluster(
  harness: NetnsHarness,
  template: "file" | "sharedfile" | "drbd",
  secondHostEnv: object = {},
) {
  const directory = await mkdtemp(join(tmpdir(), "muster-guests-"));
  await mkdir(join(directory, "shared"));
  const MUSTER_IMAGES = JSON.stringify([{ name: "small", ...(await makeGuest(directory)) }]);
  for (let host = 1; host <= 3; host += 1) {
    Object.assign((await harness.add()).env, {
      MUSTER_IMAGES,
      MUSTER_SHARED_PATH: join(directory, "shared"),
    });
    await harness.network.bridge(host, "br0");
  }
  Object.assign(harness.agents[1]?.env ?? {}, secondHostEnv);
  await Promise.all(harness.agents.map((agent) => agent.start()));
  await formCluster(harness.agents);
  const [from, to, asked] = harness.agents as [AgentProcess, AgentProcess, AgentProcess];
  const guest = new ClusterGuest("guest", harness.agents);
  guest.asked = asked;
  await guest.enableDiskTemplates([template]);
  await guest.create({ disk_template: template, pnode: from.name, snode: to.name, nics: [{ link: "br0" }] });
  await (await guest.shell()).run(`ip address add ${ADDRESS}/24 dev eth0; ip link set eth0 up`);
  const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
  return {
    guest,
    from,
    to,
    /** Waits until the VM responds to ping and the hosts accept writes. */
    isReached: async (): Promise<void> => {
      await untilAllAlive(harness.agents);
      const ping = () => runOn(harness, 3, `busybox ping -c 1 -W 1 ${ADDRESS}`);
      await asked.until("the guest answers", async () => (await ping()).includes("1 packets received"));
      await load.untilMore(10, [from, to]);
    },
    [Symbol.asyncDispose]: async (): Promise<void> => {
      await asked.call("/2/instances/guest", { method: "DELETE", auth: AUTH, body: { shutdown_timeout: 0 } });
      for (const pid of await guest.qemuPids()) process.kill(pid, "SIGKILL");
      await rm(directory, { recursive: true, force: true, maxRetries: 5 });
    },
  };
}

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "virtual machines", () => {
  scenario(
    "a VM survives a partition during migration and later migrates with its address",
    "short",
    async (harness) => {
      await using fixture = await startGuestCluster(harness, "file");
      const { guest, from, to } = fixture;
      await fixture.isReached();
      const cutOff = async (id: number): Promise<void> => {
        await harness.network.cut(harness.hosts(to), harness.hosts(...harness.others(to)));
        expect(await guest.ended(id)).toMatchObject({ status: "error" });
        await guest.shell();
        await harness.network.heal();
        await guest.untilRunningOnlyOn(from);
        await fixture.isReached();
      };
      await guest.whileWriting(async () => {
        await cutOff(await guest.beginMigration(to, "migrating memory"));
        // With this downtime limit, the VM is paused for nearly the whole memory transfer and QEMU is unresponsive.
        await guest.runJob("modify", { hvparams: { migration_downtime: 900_000 } });
        await harness.network.throttle(1, 40);
        const id = await guest.beginMigration(to, "migrating memory");
        const sent = async () =>
          Number(await runOn(harness, 1, "cat /sys/class/net/eth0/statistics/tx_bytes"));
        const before = await sent();
        await guest.asked.until(
          "the last of it is under way",
          async () => (await sent()) > before + 4 * 2 ** 20,
        );
        await harness.network.throttle(1, 1);
        await cutOff(id);
        await harness.network.throttle(1, null);
        await guest.runJob("modify", {
          hvparams: { migration_downtime: "default", migration_bandwidth: "default" },
        });
        await guest.runJob("migrate", { target_node: to.name });
      });
      await guest.untilRunningOnlyOn(to);
      await fixture.isReached();
      const hasTaps = async (host: number) => (await runOn(harness, host, "ip tuntap")).includes("muster");
      await guest.asked.until(
        "its NIC is gone where it was",
        async () => !(await hasTaps(1)) && (await hasTaps(2)),
      );
    },
  );

  scenario(
    "a VM keeps running while its disk replica is partitioned, and the replica catches up",
    "long",
    async (harness) => {
      await using fixture = await startGuestCluster(harness, "drbd");
      const { guest, from, to } = fixture;
      await guest.whileWriting(async () => {
        await harness.network.cut(harness.hosts(to), harness.hosts(...harness.others(to)));
        await guest.asked.until("it is behind", async () => (await guest.info()).replica === "behind");
        await (await guest.shell()).run("sync");
        await harness.network.heal();
        await guest.asked.until(
          "it has caught up",
          async () => (await guest.info()).replica === "up to date",
        );
        await fixture.isReached();
        await guest.untilRunningOnlyOn(from);
        await guest.runJob("migrate");
      });
      await guest.untilRunningOnlyOn(to);
      await fixture.isReached();
    },
  );

  scenario("a VM keeps running while its replica's disk hangs", "long", async (harness) => {
    await using undo = new AsyncDisposableStack();
    const disk = await mkdtemp(join(tmpdir(), "muster-disk-"));
    undo.defer(async () => {
      await run("sh", "-c", 'umount -l "$0"; rm -r "$0" "$0.img"', disk);
    });
    await run("sh", "-c", 'mkfs.ext4 -q "$0.img" 256M && mount -o loop "$0.img" "$0"', disk);
    await using fixture = await startGuestCluster(harness, "drbd", {
      MUSTER_INSTANCES_PATH: join(disk, "instances"),
    });
    const { guest } = fixture;
    await guest.whileWriting(async () => {
      await run("fsfreeze", "--freeze", disk);
      try {
        await guest.asked.until("it is behind", async () => (await guest.info()).replica === "behind");
        await (await guest.shell()).run("sync");
      } finally {
        await run("fsfreeze", "--unfreeze", disk);
      }
      await guest.asked.until("it has caught up", async () => (await guest.info()).replica === "up to date");
    });
    await fixture.isReached();
  });

  for (const [template, fault] of [
    ["sharedfile", "is cut off"],
    ["sharedfile", "has an agent that hangs"],
    ["drbd", "is cut off"],
    ["drbd", "has an agent that hangs"],
  ] as const)
    scenario(
      `a ${template} VM whose host ${fault} restarts elsewhere and never runs twice`,
      "long",
      async (harness) => {
        await using fixture = await startGuestCluster(harness, template);
        const { guest, from } = fixture;
        if (fault === "is cut off")
          await harness.network.cut(harness.hosts(from), harness.hosts(...harness.others(from)));
        else from.signal("SIGSTOP");
        let most = 0;
        await guest.asked.until("it runs elsewhere", async () => {
          most = Math.max(most, (await guest.qemuPids()).length);
          const { pnode, status } = await guest.info();
          return status === "running" && pnode !== from.name;
        });
        expect(most).toBe(1);
        await harness.network.heal();
        from.signal("SIGCONT");
        await (await guest.shell()).run(`ip address add ${ADDRESS}/24 dev eth0; ip link set eth0 up`);
        await fixture.isReached();
        await guest.untilRunningOnlyOn(await guest.host());
      },
    );
});
