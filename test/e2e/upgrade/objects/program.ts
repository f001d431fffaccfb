import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, vi } from "vitest";

import { LONG, type OldCluster } from "./old-cluster.ts";

// The program that the instances run. It records each start, and a test controls it through its directory.

/** A program exits at once, and records no start, while its directory has this file. */
export const CRASH_FILE = "crash";

const SCRIPT = `
  [ ! -e ${CRASH_FILE} ] || exit 1
  [ -z "$DISK_0_PATH" ] || echo "written by $$" 1<>"$DISK_0_PATH"
  echo ok >health; [ -p exit ] || mkfifo exit
  busybox httpd -f -p "$1:$PORT" &
  echo "$INSTANCE_NAME $$ $PWD" >>"$0/starts"
  read -r code <exit; kill $!; exit "$code"`;

/** Returns the image `program` of the host with this address. It serves `/health` on its port. */
export function programImage({ root }: OldCluster, address: string): object {
  return { name: "program", command: ["/bin/sh", "-c", SCRIPT, root, address] };
}

export interface Start {
  readonly name: string;
  readonly pid: number;
  readonly directory: string;
}

/** Returns every start of a program in the cluster, oldest first. */
export async function readStarts({ root }: OldCluster): Promise<Start[]> {
  const text = await readFile(join(root, "starts"), { encoding: "utf8", flag: "a+" });
  return [...text.matchAll(/^(\S+) (\d+) (.+)$/gm)].map(([, name = "", pid, directory = ""]) => ({
    name,
    pid: Number(pid),
    directory,
  }));
}

/** Waits until an instance has started, and returns its latest start. */
export function latestStart(cluster: OldCluster, instance: string): Promise<Start> {
  return vi.waitFor(async () => {
    const start = (await readStarts(cluster)).findLast(({ name }) => name === instance);
    if (start === undefined) throw new Error(`${instance} has not started`);
    return start;
  }, LONG);
}

export async function untilStatus(cluster: OldCluster, instance: string, status: string): Promise<void> {
  const statusOf = async () => (await cluster.request("GET", `/2/instances/${instance}`)).status;
  await expect.poll(statusOf, { ...LONG, message: instance }).toBe(status);
}

export async function isRunning(cluster: OldCluster, instance: string): Promise<boolean> {
  const { pid } = await latestStart(cluster, instance);
  return (await readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "")) !== "";
}

export async function untilExited(cluster: OldCluster, instance: string): Promise<void> {
  await expect.poll(() => isRunning(cluster, instance), { ...LONG, message: `${instance} runs` }).toBe(false);
}

export async function exitWith(cluster: OldCluster, instance: string, code: number): Promise<void> {
  await writeFile(join((await latestStart(cluster, instance)).directory, "exit"), `${code}\n`);
  await untilExited(cluster, instance);
}

export async function startCrashLoop(cluster: OldCluster, instance: string): Promise<void> {
  await writeFile(join((await latestStart(cluster, instance)).directory, CRASH_FILE), "");
  await exitWith(cluster, instance, 1);
}

export async function failHealthPath(cluster: OldCluster, instance: string): Promise<void> {
  await rm(join((await latestStart(cluster, instance)).directory, "health"));
}
