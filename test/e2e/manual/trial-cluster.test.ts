import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { chown, mkdir, mkdtempDisposable, readFile, rmdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

import { expect, onTestFinished, test, vi } from "vitest";

import { listenersOn } from "#agent/host/supervision/listening-sockets.ts";
import { killProcessesUnder, MAIN, processesUnder } from "#test/support/fleet/agent-processes.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { blocksIn, mentioned, readPage } from "#test/support/manual/doc-commands.ts";

// .ci/stranger runs the commands that `npm start` prints. These tests bring other workloads, as an ordinary user.

const MUSTER = join(dirname(MAIN), "muster.js");
const OTHER_UID = 65_534;
const USER = process.getuid?.() === 0 ? { uid: OTHER_UID, gid: OTHER_UID } : null;
const LONG = { timeout: 120_000, interval: 1000 };
const run = promisify(execFile);

async function startTrial(subdirectory: string, agents: number) {
  const root = await mkdtempDisposable(join(tmpdir(), "muster-trial-"));
  const cwd = join(root.path, subdirectory);
  await mkdir(cwd, { recursive: true });
  if (USER !== null) for (const path of [root.path, cwd]) await chown(path, OTHER_UID, OTHER_UID);
  onTestFinished(() => killProcessesUnder(root.path).then(() => root.remove()));
  const options = { cwd, env: { PATH: "/usr/bin:/bin" }, ...USER };
  // The checkout may be closed to other users.
  const node = join(root.path, "node");
  await run("cp", [process.execPath, node]);
  const port = await freePorts("127.0.0.1", 2);
  const dev = spawn(
    node,
    [...mentioned("muster dev").split(" ").with(0, MUSTER), `--agents=${agents}`, `--base-port=${port}`],
    options,
  );
  let output = "";
  for (const stream of [dev.stdout, dev.stderr]) stream.on("data", (chunk) => (output += String(chunk)));
  await vi.waitFor(() => expect(output).toContain("Ctrl-C"), LONG);
  const muster = (...words: string[]) => run(node, [MUSTER, ...words], options);
  return { cwd, dev, muster, processes: () => processesUnder(root.path) };
}

test("START's manifest applies unchanged and survives the first host; Ctrl-C leaves no process", async () => {
  const { cwd, dev, muster, processes } = await startTrial("my checkout", 3);
  // Only the port differs, since this machine may use it.
  const port = String(await freePorts("127.0.0.1", 1));
  for (const [file, language] of Object.entries({ "app.py": "python", "cluster.yaml": "yaml" }))
    await writeFile(join(cwd, file), `${blocksIn(readPage("START"), language)[0]?.replace("8080", port)}\n`);
  const { stdout, stderr } = await muster("apply", "-f", "cluster.yaml");
  expect(stdout).toContain("applied 3 changes");
  expect(stderr).toContain(`muster: using the trial cluster in ${cwd}/.muster-dev\n`);

  const visit = async (name: string): Promise<string> => {
    const shown = await muster("scaling-groups", "show", "web");
    const address = new RegExp(`${name} +(127[.\\d]+):`).exec(shown.stdout)?.[1];
    return (await fetch(`http://${address}:${port}`)).text();
  };
  for (const n of [1, 2, 3]) expect(await vi.waitFor(() => visit(`muster-${n}`), LONG)).toBe(`visit ${n}\n`);
  const listening = (await listenersOn(Number(port))).map(({ address }) => address);
  expect(listening.toSorted()).toEqual(["127.0.0.1", "127.0.0.2", "127.0.0.3"]);

  expect((await muster("status")).stdout, "a trial needs no backup store").not.toContain("No backup leaves");

  const { agents } = JSON.parse(await readFile(join(cwd, ".muster-dev/running.json"), "utf8")) as {
    agents: [number];
  };
  process.kill(agents[0], "SIGKILL");
  await expect.poll(() => processesUnder(join(cwd, ".muster-dev/muster-1"))).toEqual([]);
  expect(await vi.waitFor(() => visit("muster-2"), LONG)).toMatch(/^visit \d+\n$/);

  dev.kill("SIGINT");
  expect(await once(dev, "exit")).toEqual([0, null]);
  expect(await processes()).toEqual([]);
});

test("an archive runs as the user, in a directory too deep for sockets; its daemon ends with a killed `muster dev`", async () => {
  const { cwd, dev, muster, processes } = await startTrial("deep/".repeat(20), 1);
  await writeFile(join(cwd, "app.sh"), `setsid sleep 1000 &\nid -u >${cwd}/uid\nexec sleep 1000\n`);
  await run("tar", ["czf", "app.tar.gz", "app.sh"], { cwd });
  await muster("images", "add", "app", "--file", "app.tar.gz", "--", "/bin/sh", "/run/image/app.sh");
  await muster("instances", "create", "one", "--image", "app");
  await expect.poll(() => readFile(join(cwd, "uid"), "utf8")).toBe(`${USER?.uid ?? process.getuid?.()}\n`);
  await expect(muster("status", "--url", `unix:${tmpdir()}/no-agent.sock`)).rejects.toThrow("cannot reach");

  const { sockets } = JSON.parse(await readFile(join(cwd, ".muster-dev/running.json"), "utf8")) as {
    sockets: [string];
  };
  dev.kill("SIGKILL");
  await expect.poll(processes).toEqual([]);
  await rmdir(dirname(sockets[0]));
  await expect(muster("status")).rejects.toThrow("cannot reach unix:/run/muster/muster.sock");
});

test("a program's new host unpacks its image before the move stops it", async () => {
  const { cwd, muster } = await startTrial("move", 2);
  const count = `find ${cwd} -path "*/image-files/unpacked/*/app.sh" | wc -l >${cwd}/unpacked`;
  await writeFile(join(cwd, "app.sh"), `trap '${count}; exit' TERM\ntouch ${cwd}/ready\nsleep 1000 & wait\n`);
  await muster("images", "add", "app", "--file", "app.sh", "--", "/bin/sh", "/run/image/app.sh");
  await muster("instances", "create", "one", "--image", "app");
  await expect.poll(() => readFile(join(cwd, "ready"), "utf8")).toBe("");
  await muster("instances", "move", "one");
  expect(await readFile(join(cwd, "unpacked"), "utf8")).toBe("2\n");
});
