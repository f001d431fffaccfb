import "./check-node.js";
import { writeFileSync } from "node:fs";
import { flushCompileCache } from "node:module";
import { isatty } from "node:tty";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { LocalSettings } from "#agent/config/raw-settings.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { explainFailure } from "#agent/wiring/explain-failure.ts";
import { limitHeapGrowth, releaseMemoryWhenIdle, growYoungHeap } from "#agent/wiring/heap-tuning.ts";
import { printsToJournal } from "#agent/telemetry/log/journald.ts";
import { createLog, type RootLog } from "#agent/telemetry/log/logger.ts";
import { prioritizeOwnSession } from "#agent/host/supervision/scheduling-priority.ts";
import { Notifier, NOTIFY_VARIABLES, notifySettings, notifyFailure } from "#agent/host/systemd/notify.ts";
import { isHostShutdown, queryStopCause, type StopCause } from "#agent/host/systemd/stop-cause.ts";
import { SHUTDOWN_MS_MAX, SHUTDOWN_STOP_MS_MAX } from "#shared/lib/limits.ts";
import { killHostProcesses } from "#agent/host/supervision/kill-host-processes.ts";

const SHUTDOWN_TIMEOUT_MS = 5000;
/** The limit if the whole host shuts down: the time to prepare that, and to stop on a slow host. */
const HOST_SHUTDOWN_TIMEOUT_MS = SHUTDOWN_MS_MAX + SHUTDOWN_STOP_MS_MAX + 30_000;
/** How long a restart within the process counts as healthy. One skipped keep-alive can trip systemd's watchdog. */
const RESTART_MS_MAX = 15_000;
/** Exit code for invalid configuration (sysexits(3)). The systemd unit does not restart on it. */
const EX_CONFIG = 78;
/** Exit code for which the systemd unit starts a new agent, without counting a failure. */
const EX_TEMPFAIL = 75;
/** Signals this close together count as one, since the terminal and npm both deliver a Ctrl-C. */
const DUPLICATE_SIGNAL_MS = 500;

/** With a terminal, SIGHUP means that it was closed. Without one, SIGHUP requests a reload. */
const HAS_TERMINAL = isatty(0);
const STOP_SIGNALS = ["SIGTERM", "SIGINT", ...(HAS_TERMINAL ? (["SIGHUP"] as const) : [])] as const;

// Make new files private by default. The Unix socket's permissions are widened explicitly.
process.umask(0o077);
nameProcess();

const outcome = readConfig(process.argv.slice(2), process.env);
switch (outcome.type) {
  case "print":
    process.stdout.write(`${outcome.text}\n`);
    break;
  case "refused":
    for (const problem of outcome.problems) printError(problem);
    process.exitCode = process.env["NOTIFY_SOCKET"] === undefined ? 1 : EX_CONFIG;
    await notifyFailure(notifySettings(process.env, process.pid), outcome.problems.join("; "));
    break;
  case "run":
    process.exit(await run(outcome.local));
}

/** Runs the agent until it stops. Returns the process exit code. */
async function run(local: LocalSettings): Promise<number> {
  const { config } = local.resolved;
  const log = await createLog({ ...config.log, host: config.name });
  const notify = notifySettings(process.env, process.pid);
  for (const variable of NOTIFY_VARIABLES) delete process.env[variable];
  exitOnUncaughtErrors(log);
  const stopRequested = untilSignal(log);
  const started = Promise.withResolvers<() => Promise<void>>();
  if (!HAS_TERMINAL) {
    process.on("SIGHUP", () => {
      log.info({}, "reloading the api certificate and the settings file");
      void started.promise.then((reload) => reload());
    });
  }
  const notifier = new Notifier({ log: log.child({ part: "systemd" }), clock: new SystemClock() }, notify);

  // The leases of this host's workloads run out while a restarted agent is still starting.
  await prioritizeOwnSession();
  try {
    // Imported late, so that --help and configuration errors are fast and an old Node never loads libp2p.
    const { startAgent } = await import("#agent/wiring/agent.ts");
    growYoungHeap(false);
    let agent = await startAgent(local, {
      log,
      logBuffer: log.recent,
      configureLog: (next) => log.configure(next),
    });
    started.resolve(() => agent.reload());
    growYoungHeap(true);
    releaseMemoryWhenIdle();
    limitHeapGrowth();
    log.info({ urls: agent.urls, data_dir: config.dataDir }, "agent is ready");
    let restartEndsMs = 0;
    await notifier.ready(
      () => agent.summary(),
      () => performance.now() < restartEndsMs || agent.healthy(),
    );
    // Flush the compile cache (NODE_COMPILE_CACHE) now. Node would wait until exit, which a power cut skips.
    setTimeout(flushCompileCache, 0);
    const nextEnding = () =>
      Promise.race([
        stopRequested.then(() => "stop" as const),
        agent.restartRequired.then(() => "restart" as const),
        agent.newProcessRequired.then(() => "new_process" as const),
      ]);
    let ending = await nextEnding();
    for (; ending === "restart"; ending = await nextEnding()) {
      log.info({}, "restarting the agent");
      restartEndsMs = performance.now() + RESTART_MS_MAX;
      agent = await agent.restart();
      log.info({ urls: agent.urls }, "agent is ready");
    }
    if (ending === "new_process") {
      log.info({}, "exiting, so that systemd starts an agent with the installed libraries");
      exitAfter(SHUTDOWN_TIMEOUT_MS, log);
      await agent.stop("restart");
      return EX_TEMPFAIL;
    }
    const cause = await stopRequested;
    const stopping = notifier.stopping(isHostShutdown(cause) ? HOST_SHUTDOWN_TIMEOUT_MS : undefined);
    await agent.stop(cause);
    if (config.instances.isTrial) await killHostProcesses(config.dataDir);
    await stopping;
    log.info({}, "agent has stopped");
    return 0;
  } catch (error) {
    const expected = explainFailure(error, { asService: notify !== null });
    if (expected === null) log.fatal({ err: error }, "agent failed with a fatal error");
    else printError(expected);
    await notifyFailure(notify, expected ?? String(error));
    return 1;
  }
}

/** Prints to stderr, with a priority that `journalctl -p err` matches. */
function printError(problem: string): void {
  const priority = printsToJournal(process.env["JOURNAL_STREAM"], 2) ? "<3>" : "";
  process.stderr.write(`${priority}muster: ${problem}\n`);
}

/** Sets the name shown by `top` and `pgrep` (otherwise MainThread), leaving the arguments unchanged. */
function nameProcess(): void {
  try {
    writeFileSync("/proc/self/comm", "muster");
  } catch {
    // Without /proc, the process name is not visible anyway.
  }
}

/**
 * Resolves with the cause of the first stop signal, or when a parent such as `muster dev` closes the IPC channel. The
 * shutdown timeout then starts, and a second signal exits immediately.
 */
function untilSignal(log: RootLog): Promise<StopCause> {
  const beginStop = async (signal: string): Promise<StopCause> => {
    const cause = await queryStopCause();
    log.info({ signal, cause }, "stopping");
    exitAfter(isHostShutdown(cause) ? HOST_SHUTDOWN_TIMEOUT_MS : SHUTDOWN_TIMEOUT_MS, log);
    return cause;
  };
  return new Promise((resolve) => {
    let first: number | null = null;
    for (const signal of [...STOP_SIGNALS, "disconnect"] as const) {
      process.on(signal, () => {
        const now = performance.now();
        if (first === null) {
          first = now;
          resolve(beginStop(signal));
        } else if (now - first > DUPLICATE_SIGNAL_MS) {
          log.fatal({ signal }, "received a second signal, exiting immediately");
          process.exit(1);
        }
      });
    }
  });
}

function exitAfter(limitMs: number, log: RootLog): void {
  setTimeout(() => {
    log.fatal({ limit_ms: limitMs }, "graceful shutdown timed out, exiting");
    process.exit(1);
  }, limitMs).unref();
}

/** Exits on an uncaught error, since the state is then unknown. The supervisor restarts the agent. */
function exitOnUncaughtErrors(log: RootLog): void {
  process.on("uncaughtException", (error, origin) => {
    log.fatal({ err: error, origin }, "uncaught exception, exiting");
    process.exit(1);
  });
  process.on("unhandledRejection", (reason) => {
    log.fatal({ err: reason }, "unhandled rejection, exiting");
    process.exit(1);
  });
}
