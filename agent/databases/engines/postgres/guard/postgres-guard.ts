import { once } from "node:events";
import { readdir, rm } from "node:fs/promises";
import { createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";

import { errorMessage } from "#shared/lib/error-message.ts";
import { acceptsSessions, inspectClosedStandby } from "./closed-standby.ts";
import { protectConfigFiles, validateSettings, writeConfigFiles } from "./config-files.ts";
import {
  bytesUnder,
  installationOfData,
  majorOfData,
  readTimelines,
  WAL_DIRECTORY,
} from "./data-directory.ts";
import { FinalFailure, runDataTask } from "./data-tasks.ts";
import type { DumpRequest } from "./dump-messages.ts";
import { sendDump } from "./dump.ts";
import {
  DATA_DIRECTORY,
  GUARD_SOCKET,
  REWOUND_WAL_PREFIX,
  type ClosedStandby,
  type DataTask,
  type GuardReply,
  type GuardRequest,
  type GuardState,
} from "./messages.ts";
import { startReaper } from "./server-processes.ts";
import { Server } from "./server.ts";
import { tryStart } from "./start-trial.ts";
import { runArchiveWork } from "./archive-tasks.ts";

// The guard: the main process of a PostgreSQL replica's unit, running as the same user as the server. It starts the
// server, works on its files, and enforces its lease even if every other process of muster's is gone. The agent's
// driver decides; see ../driver.ts. If the server crashes, the guard exits, so that the agent sees one process fail.

/** Measuring the data takes a call for each of its files, of which even an empty database has a thousand. */
const MEASURE_EVERY_MS = { changing: 10_000, steady: 60_000 };
const STEADY_BYTES_MAX = 2 ** 20;
const OPENS_WITHIN_MS = 2000;

type Files = Pick<GuardState, "version" | "hasData" | "wal" | "hasRewoundWal">;

const server = new Server({
  onPostmaster: startReaper(() => exit("the process that would end the server after the guard has exited")),
  onCrash: (reason) => exit(`PostgreSQL has exited: ${reason}`),
});
let queue: Promise<unknown> = Promise.resolve();
/** How many of each are queued or under way. */
let [restarts, promotions] = [0, 0];
let [isDemoting, isExiting] = [false, false];
let task: GuardState["task"] = null;
let failure: GuardState["failure"] = null;
let files: Files = { version: "", hasData: false, wal: null, hasRewoundWal: false };
let sizes = { dataBytes: 0, walBytes: 0 };
let inspection: Promise<ClosedStandby | null> | null = null;
let measureAtMs = 0;

function exit(reason: string): void {
  console.error(`muster: ${reason}`);
  server.fence();
  process.exit(1);
}

/** Runs work on the server or its files, one at a time. */
function enqueue<T>(work: () => Promise<T>): Promise<T> {
  const result = queue.then(() => (isExiting ? Promise.reject(new Error("the server is stopping")) : work()));
  queue = result.catch(() => {});
  return result;
}

function restart(work: () => Promise<void>): void {
  restarts += 1;
  enqueue(work).then(
    () => (restarts -= 1),
    (error: unknown) => isExiting || exit(errorMessage(error)),
  );
}

function restartAsStandby(): void {
  server.fence();
  if (isDemoting) return;
  isDemoting = true;
  restart(async () => {
    await server.stop();
    isDemoting = false;
    await server.startStandby();
  });
}

function begin(request: DataTask): void {
  if (task !== null || server.primary !== null || promotions > 0) return;
  const { type } = request;
  [task, failure] = [{ type, bytes: 0, totalBytes: 0 }, null];
  void enqueue(async () => {
    try {
      await server.stop();
      await runDataTask(request, (bytes, totalBytes) => (task = { type, bytes, totalBytes }));
    } catch (error) {
      failure = { message: errorMessage(error), isFinal: error instanceof FinalFailure };
      console.error(`muster: ${failure.message}`);
    }
    await measure();
    task = null;
  }).catch(() => {});
}

/** A server that has only just started, or is being promoted, opens by itself. */
async function inspectClosed(): Promise<ClosedStandby | null> {
  const { id, uptimeMs, primary } = server;
  if (id === null || uptimeMs < OPENS_WITHIN_MS || primary !== null || restarts > 0) return null;
  inspection ??= inspectClosedStandby(id).finally(() => (inspection = null));
  const closed = await inspection.catch(() => null);
  return server.id === id && server.primary === null ? closed : null;
}

async function measure(): Promise<void> {
  measureAtMs = Infinity;
  const [all, walBytes] = [await bytesUnder(DATA_DIRECTORY), await bytesUnder(WAL_DIRECTORY)];
  const isSteady = Math.abs(all - sizes.dataBytes - sizes.walBytes) <= STEADY_BYTES_MAX;
  sizes = { dataBytes: Math.max(0, all - walBytes), walBytes };
  measureAtMs = performance.now() + MEASURE_EVERY_MS[isSteady ? "steady" : "changing"];
}

async function readFiles(): Promise<Files> {
  const version = server.version ?? (await installationOfData().catch(() => null))?.version ?? "";
  // While a rewind runs, its copy of the WAL may still be withdrawn.
  const hasRewoundWal =
    task === null && (await readdir(".")).some((name) => name.startsWith(REWOUND_WAL_PREFIX));
  const hasData = (await majorOfData()) !== null;
  return { version, hasData, wal: hasData && task === null ? await readTimelines() : null, hasRewoundWal };
}

/** The requests that concern the lease do not wait for the disk, so their replies repeat what is known of the files. */
async function stateAfter({ type }: GuardRequest): Promise<GuardState> {
  // A task that ends meanwhile is reported only together with its result.
  const before = task;
  if (type !== "renew" && type !== "demote") files = await readFiles();
  if (performance.now() >= measureAtMs) void measure();
  const { id, primary, stoppedCleanly } = server;
  const isRestarting = restarts > 0 || isExiting;
  return {
    ...files,
    ...sizes,
    server: id,
    primary,
    stoppedCleanly,
    isRestarting,
    task: task ?? before,
    failure,
  };
}

async function execute(request: GuardRequest): Promise<Omit<GuardReply, "state">> {
  switch (request.type) {
    case "state":
      break;
    case "archive":
      await runArchiveWork(request.work);
      break;
    case "validate": {
      const refused = await validateSettings(request.major, request.settings);
      return refused === undefined ? {} : { refused };
    }
    case "tryStart": {
      const refused = await tryStart(request);
      return refused === undefined ? {} : { refused };
    }
    case "configure": {
      const changed = await writeConfigFiles(request.settings, request.files);
      if (changed.length > 0) server.reload();
      return { changed };
    }
    case "start":
      if (task === null && restarts === 0) await enqueue(() => server.startStandby());
      break;
    case "inspectClosed": {
      if (await acceptsSessions()) return { isOpen: true };
      const closed = await inspectClosed();
      return closed === null ? {} : { closed };
    }
    case "begin":
      begin(request.task);
      break;
    case "promote":
      if (task !== null || restarts > 0) break;
      promotions += 1;
      await enqueue(() => server.promote(request.lease, request.timeline)).finally(() => (promotions -= 1));
      break;
    case "renew":
      server.renew(request.lease);
      break;
    case "demote":
      if (server.primary !== null || promotions > 0) restartAsStandby();
      break;
    case "restartStandby":
      if (server.primary === null && promotions + restarts === 0 && task === null) restartAsStandby();
      break;
    case "restartPrimary":
      if (restarts === 0) restart(() => server.restartPrimary(request.overrides));
      break;
    default:
      throw new Error("the replica must be restarted for this, because an older muster has started it");
  }
  return {};
}

async function respond(line: string, socket: Socket): Promise<void> {
  const request = JSON.parse(line) as GuardRequest | DumpRequest;
  if (request.type === "dump") return sendDump(request, socket);
  const result = await execute(request).catch((error: unknown) => ({ error: errorMessage(error) }));
  const reply: GuardReply = { ...result, state: await stateAfter(request) };
  socket.end(`${JSON.stringify(reply)}\n`);
}

function serve(socket: Socket): void {
  const close = (): void => void socket.destroy();
  createInterface(socket.on("error", close))
    .on("error", close)
    .once("line", (line) => void respond(line, socket).catch(close));
}

process.on("SIGTERM", () => {
  if (isExiting) return;
  isExiting = true;
  server.fence();
  // A task's program has got the signal too.
  void queue.then(() => server.stop()).then(() => process.exit(0));
});

await protectConfigFiles();
await measure();
await rm(GUARD_SOCKET, { force: true });
await once(createServer(serve).listen(GUARD_SOCKET), "listening");
