import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { VolumeDetail } from "#shared/contract/volumes.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Imports and exports of volumes, through an agent other than the owner's.

const LONG = { timeout: 40_000, interval: 200 };
const SOURCE = `mkdir -p source/deep/empty; cd source
  echo first >deep/file; ln deep/file hard; ln -s /etc/passwd link; mkfifo pipe; echo hidden >'.ü b'
  head -c 3000000 /dev/urandom >random
  chown -hR 999:998 .; chown 33:34 deep/file; chmod 4750 deep/file; chmod 2710 .
  find . -exec touch -h -d '2020-02-03 04:05:06.5' {} +`;
const LISTING = String.raw`find . -printf '%p %y %U:%G %m %n %T@ %l\n' | sort; cksum random`;

describe.skipIf(CONTAINER_SKIP_REASON !== null)("imports and exports of volumes", () => {
  const stack = new AsyncDisposableStack();
  let [client, owner] = [] as unknown as [AgentProcess, AgentProcess];
  let root: string;

  const typed = (script: string) => runShellOn(client, script, root);
  const shown = async (name: string) =>
    JSON.parse(await typed(`muster volumes show ${name} --json`)) as VolumeDetail;
  const filled = (name: string) =>
    typed(
      `muster volumes create ${name} --size 64M --host ${owner.name}; muster volumes import ${name} source`,
    );
  const namesIn = (name: string) => typed(`${mentioned("muster volumes export")} ${name} - | tar -t | sort`);
  /** Counts the processes of the owner's helper containers. */
  const helpers = async (): Promise<number> => {
    const pids = (await readdir("/proc")).filter((name) => /^\d+$/.test(name));
    const lines = await Promise.all(
      pids.map((pid) => readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "")),
    );
    return lines.filter((line) => line.includes(owner.dir) && line.includes("/shell-")).length;
  };
  /** Starts an import whose input stalls, and returns once tar has begun. `ended` has its error. */
  const stalledImport = async (name: string) => {
    const ended = typed(`mkfifo ${name}.pipe
      (tar -c -C source . | head -c 2000000; exec sleep 100) >${name}.pipe 2>&- & trap "kill $!" EXIT
      muster volumes import ${name} - --force <${name}.pipe & echo $! >${name}.pid; wait $!`).catch(String);
    await expect.poll(helpers, LONG).toBeGreaterThan(0);
    return { ended };
  };

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    ({ root } = fleet);
    const images = [
      { name: "box", kind: "container", image: makeRootArchive(root), command: CONTAINER_COMMAND },
    ];
    const agents = await Promise.all(
      [1, 2, 3].map(() => fleet.add({ MUSTER_IMAGES: JSON.stringify(images) })),
    );
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    [client, owner] = agents as [AgentProcess, AgentProcess];
    await typed(SOURCE);
  });
  afterAll(() => stack.disposeAsync());

  test("the guide's commands create, fill, grow, export and delete a volume", async () => {
    const docker = { "/var/lib/docker/volumes/shop_uploads/_data": "source" };
    await typed(printed("VOLUMES", "muster volumes create", docker));
    expect(await typed(printed("VOLUMES", "muster volumes list", { "40G": "11G" }))).toMatch(
      /^uploads +10\.0 GiB/m,
    );
    expect(await shown("uploads")).toMatchObject({ size_mb: 11 * 1024, users: [] });
    expect(await typed("tar -xOf uploads.tar.gz ./deep/file ./hard; rm uploads.tar.gz")).toBe("first\n");
    await expect(typed(`${mentioned("muster volumes delete")} uploads </dev/null`)).rejects.toThrow(
      "--force",
    );
    expect(await typed("muster volumes delete uploads --force; muster volumes")).toContain("no volumes");
  });

  test("a directory keeps its owners, modes, links and times, also in a container and after a move", async () => {
    await filled("uploads");
    await typed("muster volumes export uploads copy; muster volumes export uploads uploads.tar.gz");
    expect(await typed(`cd copy; ${LISTING}`)).toBe(await typed(`cd source; ${LISTING}`));

    const web = {
      image: "box",
      backup_interval_h: 0,
      stop_timeout_s: 1,
      volumes: { "/data": "uploads", "/own": "32M" },
    };
    await writeFile(join(root, "cluster.json"), JSON.stringify({ instances: { web } }));
    await typed("muster apply -f cluster.json; muster volumes import web:/own uploads.tar.gz");
    await expect.poll(async () => (await shown("web:/own")).state, LONG).toBe("two_copies");
    await typed("muster volumes move uploads");
    expect(await shown("web:/own")).toMatchObject({ replica_host: owner.name, moves_with: ["uploads"] });
    const inside =
      'muster instances exec web -- stat -c "%u:%g %a" /data /data/deep/file /own/hard </dev/null';
    await expect.poll(() => typed(inside).catch(String), LONG).toBe("999:998 2710\n33:34 4750\n33:34 4750\n");
  });

  test("only a complete archive replaces a volume's files, and only with force", async () => {
    await filled("kept");
    const before = await namesIn("kept");
    await typed("mkdir other; echo new >other/new; tar -cf other.tar -C other .");
    await expect(typed("muster volumes import kept other.tar")).rejects.toThrow("the volume has files");
    const forced = (input: string) => typed(`${input} | muster volumes import kept - --force`);
    // This cut lies between two files, which tar does not notice.
    await expect(forced("head -c 1536 other.tar")).rejects.toThrow("not a complete tar archive");
    await expect(forced("truncate -s 80M large; tar -c large")).rejects.toThrow(/No space left|Wrote only/);
    expect(await namesIn("kept")).toBe(before);
    await forced("gzip <other.tar");
    expect([await namesIn("kept"), await helpers()]).toEqual(["./\n./new\n", 0]);
  });

  test("an interrupted import fails, changes nothing and leaves no process", async () => {
    await filled("cut");
    const before = await namesIn("cut");
    const { ended } = await stalledImport("cut");
    await expect(typed("muster volumes export cut cut.tar")).rejects.toThrow("is under way");
    await typed("kill $(cat /proc/$(cat cut.pid)/task/*/children)");
    expect(await ended).toContain("the import into cut failed: it was interrupted");
    await expect.poll(helpers, LONG).toBe(0);
    await expect.poll(() => namesIn("cut"), LONG).toBe(before);
  });

  test("an export fails if its reader exits, and an import if the volume moves", async () => {
    await filled("moved");
    const exported = await typed(
      "{ (muster volumes export moved - || echo code $? >&2) | head -c 1 >/dev/null; } 2>&1",
    );
    expect(exported).toMatch(/the export of moved failed: .*EPIPE\ncode 1/);
    await expect.poll(helpers, LONG).toBe(0);
    const { ended } = await stalledImport("moved");
    await typed("muster volumes move moved");
    expect(await ended).toContain("the volume is moving to another host");
    expect(await helpers()).toBe(0);
  });

  test("the death of the owner's agent ends an import and its container", async () => {
    await filled("lost");
    const before = await namesIn("lost");
    const { ended } = await stalledImport("lost");
    await owner.stop("SIGKILL");
    await owner.start();
    expect(await ended).toContain("the import into lost failed");
    await expect.poll(helpers, LONG).toBe(0);
    await expect.poll(() => namesIn("lost"), LONG).toBe(before);
  });
});
