import {
  DATA_DIRECTORY,
  REWOUND_WAL_PREFIX,
  type DataTask,
  type GuardState,
} from "#agent/databases/engines/postgres/guard/messages.ts";
import { TICK_MS, WORK_DIR } from "./machine.ts";
import { DataDirectory, endOf } from "./postgres-data.ts";
import type { PostgresGuard } from "./postgres-guard.ts";
import { parseConnection, type PostgresServer } from "./postgres-server.ts";

// The programs that the guard runs on the data directory. It is absent while they do, so a crash leaves no data.

export const DATA_PATH = `${WORK_DIR}/${DATA_DIRECTORY}`;
export const REWOUND_WAL_PATH = `${WORK_DIR}/${REWOUND_WAL_PREFIX}1`;
/** `tcp_user_timeout`. */
const SILENCE_MS_MAX = 15_000;

type Failure = GuardState["failure"];

const failure = (message: string, isFinal = false): Failure => ({ message, isFinal });

export async function runTask(guard: PostgresGuard, task: DataTask): Promise<Failure> {
  const { disk, world } = guard.machine;
  await guard.clock.sleep(world.prng.below(100));
  if (disk.isFull) return failure("no space left on device");
  if (task.type === "initialize") {
    const origin = { systemId: world.uniqueId(), keptRecords: world.prng.pick([60, 200, Infinity]) };
    const directory = new DataDirectory(origin, []);
    directory.log();
    directory.sync();
    disk.files.set(DATA_PATH, directory);
    return null;
  }
  const source = guard.reach(parseConnection(task.source).address);
  if (source === null) return failure("could not connect to server");
  return task.type === "rewind" ? rewind(guard, source, task) : clone(guard, source);
}

async function clone(guard: PostgresGuard, source: PostgresServer): Promise<Failure> {
  if (!(await transfer(guard, source))) return failure("the copy was interrupted");
  const copy = source.directory.copy(source.directory.flushed);
  // `pg_basebackup` streams only the WAL of its own duration, and only the current timeline's history file.
  copy.oldestLsn = copy.lsnAfter(copy.flushed - 1);
  for (const timeline of copy.historyFiles.keys())
    if (timeline !== copy.timeline) copy.historyFiles.delete(timeline);
  guard.machine.disk.files.set(DATA_PATH, copy);
  return null;
}

async function rewind(
  guard: PostgresGuard,
  source: PostgresServer,
  { history }: Extract<DataTask, { type: "rewind" }>,
): Promise<Failure> {
  const { disk, world } = guard.machine;
  const own = guard.directory;
  const theirs = source.directory;
  if (own?.wasShutDown !== true) return failure("target server must be shut down cleanly", true);
  if (own.systemId !== theirs.systemId) return failure("source and target are from different systems", true);
  const { timeline, lsn } = own.minRecovery;
  // The source's control file names its timeline only after a checkpoint.
  const isNeeded = source.hasCheckpoint && (endOf(theirs.history, timeline) ?? -1) < lsn;
  const common = own.entries.findLast((record, at) => record === theirs.entries[at]);
  if (isNeeded && (common?.endLsn ?? 0) < own.oldestLsn)
    return failure("could not find previous WAL record", true);
  disk.files.set(REWOUND_WAL_PATH, "");
  if (!isNeeded) {
    own.adoptHistory(history);
    return null;
  }
  disk.files.delete(DATA_PATH);
  const listed = theirs.flushed;
  if (!(await transfer(guard, source))) return failure("the rewind was interrupted");
  // The data is consistent only at the source's last LSN, but the WAL up to there may have to be streamed.
  const copy = theirs.copy(listed + world.prng.below(theirs.flushed - listed + 1));
  copy.minRecovery = { timeline: theirs.timeline, lsn: theirs.endLsn };
  disk.files.set(DATA_PATH, copy);
  return null;
}

/** Takes the time of a copy, and returns whether it was completed. */
async function transfer({ machine, clock }: PostgresGuard, source: PostgresServer): Promise<boolean> {
  const { world } = machine;
  let leftMs = world.copyEndsMs() - world.nowMs + TICK_MS;
  for (let heardMs = world.nowMs; leftMs > 0; await clock.sleep(4 * TICK_MS)) {
    const isReachable = world.reachesPort(machine, source.machine);
    if (isReachable && (!source.acceptsSessions || source.isSuspended)) return false;
    if (machine.disk.isFull || world.nowMs - heardMs > SILENCE_MS_MAX) return false;
    if (isReachable) [heardMs, leftMs] = [world.nowMs, leftMs - 4 * TICK_MS];
  }
  return source.acceptsSessions;
}
