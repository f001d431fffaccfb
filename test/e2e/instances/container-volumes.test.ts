import { globSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { InstanceDetail } from "#shared/contract/workloads.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import type { VolumeDetail } from "#shared/contract/volumes.ts";

// Containers with named and own volumes on three agents, with the programs that replicate them.

const LONG = { timeout: 40_000, interval: 200 };

describe.skipIf(CONTAINER_SKIP_REASON !== null)("volumes of containers", () => {
  const stack = new AsyncDisposableStack();
  let agents: AgentProcess[];
  let root: string;
  let lost: AgentProcess | null = null;

  const witness = () => agents.find((one) => one !== lost) as AgentProcess;
  const typed = (script: string) => runShellOn(witness(), script, root);
  const inside = async (name: string, script: string): Promise<string> => {
    await vi.waitFor(() => typed(`muster instances exec ${name} -- true </dev/null`), LONG);
    return (await typed(`muster instances exec ${name} -- sh -ec '${script}' </dev/null`)).trim();
  };
  const shown = async (name: string) =>
    (await witness().get(`/muster/v1/instances/${name}`)).json as unknown as InstanceDetail;
  const hostOf = async (name: string) => {
    const { host } = await shown(name);
    return agents.find((one) => one.name === host) ?? expect.fail(`${name} has no host`);
  };
  const apply = async (manifest: object, flags = ""): Promise<string> => {
    await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
    return typed(`muster apply -f cluster.json ${flags}`);
  };
  const lose = async (agent: AgentProcess): Promise<void> => {
    lost = agent;
    await agent.stop("SIGKILL");
    await killProcessesUnder(agent.dir);
  };
  /** Returns the last event about each volume's replica. */
  const replicaEvents = async (...volumes: string[]) => {
    const lines = (await typed("muster events")).split("\n");
    return volumes.map((volume) => lines.findLast((line) => line.includes(`Z  volume ${volume}`)) ?? "");
  };
  const untilRedundant = (...volumes: string[]) =>
    expect
      .poll(() => replicaEvents(...volumes), LONG)
      .toEqual(volumes.map(() => expect.stringContaining("is in sync") as string));

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    ({ root } = fleet);
    const images = [
      { name: "box", kind: "container", image: makeRootArchive(root), command: CONTAINER_COMMAND },
    ];
    agents = await Promise.all([1, 2, 3].map(() => fleet.add({ MUSTER_IMAGES: JSON.stringify(images) })));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
  });
  afterAll(() => stack.disposeAsync());

  test("two containers share a volume, which a drain and the loss of a host do not change", async () => {
    const box = { image: "box", backup_interval_h: 0, stop_timeout_s: 1 };
    const web = { ...box, volumes: { "/etc": "uploads", "/own": "32M" } };
    await apply({ volumes: { uploads: { size: "64M" } }, instances: { web } });
    expect(await inside("web", "cat /etc/note")).toBe("shipped");
    const plan = await apply({
      instances: {
        worker: {
          image: "box",
          volumes: {
            "/all": { volume: "uploads", read_only: true },
            "/part": { volume: "uploads", subpath: "a/b" },
          },
        },
      },
    });
    expect(plan).toMatch(/All instances of web, worker run on one host/);
    // The replica's host unpacks the image too.
    const unpacked = () => agents.flatMap(({ dir }) => globSync(`${dir}/**/container-images/*/image.ext4`));
    await expect.poll(unpacked, LONG).toHaveLength(2);
    await untilRedundant("uploads", "web:/own");
    expect(
      await inside(
        "worker",
        'stat -c "%u:%g %a" /all/note; echo first >/part/file; touch /all/other 2>&1 || true',
      ),
    ).toMatch(/^33:34 4640\n.*Read-only/);
    expect(await inside("web", "cat /etc/a/b/file; echo own >/own/file")).toBe("first");

    const first = await hostOf("web");
    await typed(`muster drain ${first.name} --yes; muster undrain ${first.name}`);
    const second = await hostOf("web");
    expect([second === first, await hostOf("worker")]).toEqual([false, second]);
    expect(
      await inside(
        "web",
        "cat /etc/a/b/file /own/file; echo second >/etc/a/b/file; echo more >/own/file; sync",
      ),
    ).toBe("first\nown");

    await lose(second);
    await expect
      .poll(() => inside("web", "cat /etc/a/b/file /own/file").catch(String), LONG)
      .toBe("second\nmore");
    await expect.poll(() => inside("worker", "cat /part/file").catch(String), LONG).toBe("second");
    await second.start();
    await untilRedundant("uploads", "web:/own");
  });

  test("a replica that is behind takes over only by force", async () => {
    lost = null;
    const shop = { image: "box", stop_timeout_s: 1, volumes: { "/data": "orders" } };
    await apply({ volumes: { orders: { size: "64M" } }, scaling_groups: { shop } });
    await inside("shop-1", "echo older >/data/file; sync");
    await untilRedundant("orders");

    const volume = async () => JSON.parse(await typed("muster volumes show orders --json")) as VolumeDetail;
    const { host, replica_host } = await volume();
    const [owner, replica] = [host, replica_host].map((name) => agents.find((one) => one.name === name)) as [
      AgentProcess,
      AgentProcess,
    ];
    await lose(replica);
    await inside("shop-1", "echo newer >/data/file; sync");
    await lose(owner);
    await replica.start();
    await expect
      .poll(() => typed("muster status || true"), LONG)
      .toContain("muster volumes move orders --force");
    await expect(typed("muster volumes move orders")).rejects.toThrow("only an outdated replica");
    await typed(mentioned("muster volumes move NAME --force", { NAME: "orders" }));
    expect(await volume()).toMatchObject({ host: replica.name });
    await expect.poll(() => inside("shop-1", "cat /data/file").catch(String), LONG).toBe("older");
  });
});
