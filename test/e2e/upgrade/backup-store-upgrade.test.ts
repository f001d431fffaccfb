import { spawnSync } from "node:child_process";
import { join } from "node:path";

import { expect, test } from "vitest";

import type { BackupList } from "#shared/contract/databases.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { ADMIN, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { expectAgreement, expectNoDivergence, untilLevel } from "./upgrade-helpers.ts";

const LONG = { timeout: 90_000, interval: 500 };
const HAS_AGE = spawnSync("age", ["--version"]).status === 0;

test.runIf(HAS_AGE)(
  "hosts of 0.5.0 and of this version share their backups, also after a recovery",
  async () => {
    await using released = await ReleasedAgent.unpack("0.5.0");
    await using fleet = await TestFleet.create();
    const key = join(fleet.root, "backup.key");
    spawnSync("age-keygen", ["-o", key]);
    const env = {
      MUSTER_DATABASE_BACKUP_PATH: join(fleet.root, "store"),
      MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: key,
      MUSTER_DATABASE_BACKUP_INTERVAL_H: "0",
    };
    const [fresh, old] = [await fleet.add(env), await fleet.add(env)];
    const muster = async (agent: AgentProcess, line: string): Promise<string> => {
      const cli = new MusterCommand(agent, agent.main === released.main ? released.cli : undefined);
      const { code, out, err } = await cli.run(...line.split(" "));
      expect(code, `muster ${line}: ${out}${err}`).toBe(0);
      return out + err;
    };
    const standings = async () => {
      const { backups } = JSON.parse(await muster(fresh, "databases backups --json")) as BackupList;
      return backups.map(({ node, owner, authenticated }) => `${node} ${owner} ${authenticated}`);
    };

    old.main = released.main;
    await Promise.all([fresh.start(), old.start()]);
    await formCluster([old, fresh]);
    await untilLevel([old, fresh], 5);
    // The second database goes to the host that has none.
    for (const name of ["a", "b"]) {
      await muster(fresh, `databases create ${name} --replicas 1`);
      await muster(fresh, `databases backup ${name}`);
    }
    const [ofOld, ofFresh] = (await standings()).includes("a own false") ? ["a", "b"] : ["b", "a"];
    expect((await standings()).toSorted()).toEqual([`${ofOld} own false`, `${ofFresh} own true`].toSorted());
    const { backups } = JSON.parse(await muster(old, "databases backups --json")) as BackupList;
    const signed = backups.find(({ node }) => node === ofFresh)?.id;
    for (const agent of [old, fresh]) await muster(agent, `databases restore ${ofOld} ${signed} --force`);
    expect(await muster(fresh, `databases restore ${ofOld} --force`)).toContain("not authenticated");

    await old.stop();
    await expect.poll(() => muster(fresh, "recover"), LONG).toContain("this host is in the cluster");
    await old.start();
    await expect.poll(() => muster(old, "cluster yield"), LONG).toBeDefined();
    await old.untilState("idle");
    const cluster = { nodes: [`${fresh.address}:${fresh.apiPort}`] };
    const body = { action: "join_cluster", cluster, credentials: ADMIN, node: { identity: { uid: 1 } } };
    await old.call("/v1/bootstrap/join_cluster", { method: "POST", body });
    await old.untilState("completed");
    await expect
      .poll(() => muster(fresh, `databases restore ${ofFresh} --force`), LONG)
      .not.toContain("warning");
    await expect.poll(() => muster(old, `databases backup ${ofOld}`), LONG).toContain("backed up");
    await muster(old, `databases backup ${ofFresh}`);
    await expectAgreement([fresh, old]);
    const mixed = await standings();
    expect(mixed.slice(0, 2)).toEqual([`${ofFresh} own true`, `${ofOld} ancestor false`]);

    await old.stop();
    old.main = fresh.main;
    await old.start();
    await untilLevel([fresh, old], 6);
    expect(await standings()).toEqual(mixed);
    expectNoDivergence([fresh, old]);
  },
  400_000,
);
