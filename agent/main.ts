import "./check-node.js";
import { writeFileSync } from "node:fs";
import { flushCompileCache } from "node:module";
import { isatty } from "node:tty";

import { SystemClock } from "#agent/clock/system-clock.ts";
import { readConfig, type Config } from "#agent/config/read.ts";
import { explainFailure } from "#agent/explain-failure.ts";
import { giveBackWhenIdle, growYoungHeap } from "#agent/heap.ts";
import { printsToJournal } from "#agent/log/journal.ts";
import { createLog, type RootLog } from "#agent/log/logger.ts";
import { Notifier, NOTIFY_VARIABLES, notifySettings, tellFailure } from "#agent/systemd/notify.ts";

/** Longest an orderly stop may take; then the process ends as it is. */
const STOP_MS_MAX = 5000;
/** Told to a service manager, of settings that cannot be used: sysexits(3). The unit does not start the agent again after it. */
const EX_CONFIG = 78;
/** A terminal and npm both pass on one Ctrl-C: signals this close together count as one. */
const SAME_KEY_MS = 500;

/** A terminal that is closed says SIGHUP to what runs in it. To an agent without one it means to read its files anew. */
const HAS_TERMINAL = isatty(0);
const STOP_SIGNALS = ["SIGTERM", "SIGINT", ...(HAS_TERMINAL ? (["SIGHUP"] as const) : [])] as const;

// Whatever is written from here on is for this user alone; what others may use (the unix socket) is opened to them by name.
process.umask(0o077);
nameProcess();

const outcome = readConfig(process.argv.slice(2), process.env);
switch (outcome.type) {
  case "print":
    process.stdout.write(`${outcome.text}\n`);
    break;
  case "refused":
    for (const problem of outcome.problems) complain(problem);
    process.exitCode = process.env["NOTIFY_SOCKET"] === undefined ? 1 : EX_CONFIG;
    await tellFailure(notifySettings(process.env, process.pid), outcome.problems.join("; "));
    break;
  case "run":
    process.exit(await run(outcome.config));
}

/** The life of one agent. Answers with the exit code of the process. */
async function run(config: Config): Promise<number> {
  const log = await createLog({ ...config.log, host: config.name });
  const notify = notifySettings(process.env, process.pid);
  for (const variable of NOTIFY_VARIABLES) delete process.env[variable];
  dieLoudly(log);
  const stopAsked = untilSignal(log);
  const started = Promise.withResolvers<() => Promise<void>>();
  if (!HAS_TERMINAL) {
    process.on("SIGHUP", () => {
      log.info({}, "reading the api's certificate anew");
      void started.promise.then((reload) => reload());
    });
  }
  const notifier = new Notifier({ log: log.child({ part: "systemd" }), clock: new SystemClock() }, notify);

  try {
    // Loaded only now: --help and a wrong configuration answer at once, and an old Node never sees libp2p.
    const { startAgent } = await import("#agent/agent.ts");
    growYoungHeap(false);
    let agent = await startAgent(config, { log, keptLog: log.kept });
    started.resolve(() => agent.reload());
    growYoungHeap(true);
    giveBackWhenIdle();
    log.info({ urls: agent.urls, data_dir: config.dataDir }, "agent is ready");
    await notifier.ready(
      () => agent.summary(),
      () => agent.healthy(),
    );
    // For the next start, where NODE_COMPILE_CACHE names a folder. Node would wait until the process ends, which a power cut does not.
    setTimeout(flushCompileCache, 0);
    while (await Promise.race([stopAsked.then(() => false), agent.outgrown.then(() => true)])) {
      // Out of its cluster for good, the same host comes back as somebody else, so that it can join anew.
      log.info({}, "starting anew");
      agent = await agent.startAnew();
      log.info({ urls: agent.urls }, "agent is ready");
    }
    const stopping = notifier.stopping();
    await agent.stop();
    await stopping;
    log.info({}, "agent has stopped");
    return 0;
  } catch (error) {
    const expected = explainFailure(error, { asService: notify !== null });
    if (expected === null) log.fatal({ err: error }, "the agent cannot go on");
    else complain(expected);
    await tellFailure(notify, expected ?? String(error));
    return 1;
  }
}

/** For an operator, who may look for it with `journalctl -p err`. */
function complain(problem: string): void {
  const priority = printsToJournal(process.env["JOURNAL_STREAM"], 2) ? "<3>" : "";
  process.stderr.write(`${priority}muster: ${problem}\n`);
}

/** As `top` and `pgrep` know it; Node would call it MainThread. Its arguments stay as they are. */
function nameProcess(): void {
  try {
    writeFileSync("/proc/self/comm", "muster");
  } catch {
    // Without /proc it has no name to be found by.
  }
}

/**
 * Resolves at the first signal to stop, or when the program has ended that holds the other end of this one's channel, as `muster dev` does. From then on the clock
 * runs, and a second signal ends the process at once.
 */
function untilSignal(log: RootLog): Promise<void> {
  return new Promise((resolve) => {
    let first: number | null = null;
    for (const signal of [...STOP_SIGNALS, "disconnect"] as const) {
      process.on(signal, () => {
        const now = performance.now();
        if (first === null) {
          first = now;
          log.info({ signal }, "stopping");
          setTimeout(() => {
            log.fatal({ limit_ms: STOP_MS_MAX }, "could not stop in order within the limit, ending as it is");
            process.exit(1);
          }, STOP_MS_MAX).unref();
          resolve();
        } else if (now - first > SAME_KEY_MS) {
          log.fatal({ signal }, "second signal, ending at once");
          process.exit(1);
        }
      });
    }
  });
}

/** What nobody caught is a defect: the state is unknown, so the process ends and whoever started it starts it anew. */
function dieLoudly(log: RootLog): void {
  process.on("uncaughtException", (error, origin) => {
    log.fatal({ err: error, origin }, "uncaught, the agent ends");
    process.exit(1);
  });
  process.on("unhandledRejection", (reason) => {
    log.fatal({ err: reason }, "unhandled rejection, the agent ends");
    process.exit(1);
  });
}
