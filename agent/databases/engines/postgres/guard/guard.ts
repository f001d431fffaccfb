import { errorMessage } from "#shared/lib/error-message.ts";
import { DataDamaged, runArchiveWork } from "./archive-tasks.ts";
import { acceptsSessions, inspectClosedStandby } from "./closed-standby.ts";
import { protectConfigFiles, validateSettings, writeConfigFiles } from "./config-files.ts";
import { DataSummary } from "./data-summary.ts";
import { FinalFailure, runDataTask } from "./data-tasks.ts";
import type { ClosedStandby, DataTask, GuardReply, GuardRequest, GuardState } from "./messages.ts";
import { Server } from "./server.ts";
import { tryStart } from "./start-trial.ts";
import {
  after,
  decide,
  INITIAL_STATE,
  isRestarting,
  taskOf,
  type Command,
  type MachineEvent,
  type Step,
} from "./state-machine.ts";

const OPENS_WITHIN_MS = 2000;

interface Deps {
  readonly onPostmaster: (pid: number | null) => void;
}

/** Carries out the agent's requests, and the decisions of state-machine.ts. */
export class Guard {
  readonly #server: Server;
  readonly #data: DataSummary;
  #state = INITIAL_STATE;
  /** Resolves when the queue's last step has ended. */
  #drained: Promise<unknown> = Promise.resolve();
  #inspection: Promise<ClosedStandby | null> | null = null;

  constructor({ onPostmaster }: Deps) {
    this.#server = new Server({
      onPostmaster,
      onCrash: (reason) => this.fail(`PostgreSQL has exited: ${reason}`),
    });
    this.#data = new DataSummary({
      runningVersion: () => this.#server.version,
      hasTask: () => taskOf(this.#state) !== null,
    });
  }

  async start(): Promise<void> {
    await protectConfigFiles();
    await this.#data.measure();
  }

  async respond(request: GuardRequest): Promise<GuardReply> {
    const result = await this.#execute(request).catch((error: unknown) => ({
      error: errorMessage(error),
      ...(error instanceof DataDamaged && { isDamaged: true as const }),
    }));
    return { ...result, state: await this.#report(request) };
  }

  /** Stops the server, and exits. */
  terminate(): void {
    if (this.#state.isExiting) return;
    this.#apply({ type: "terminated" });
    this.#server.fence();
    // A task's program has got the signal too.
    void this.#drained.then(() => this.#server.stop()).then(() => process.exit(0));
  }

  /** Exits at once. The reaper kills what is left of the server. */
  fail(reason: string): never {
    console.error(`muster: ${reason}`);
    this.#server.fence();
    process.exit(1);
  }

  async #execute(request: GuardRequest): Promise<Omit<GuardReply, "state">> {
    switch (request.type) {
      case "state":
        return {};
      case "archive":
        await runArchiveWork(request.work);
        return {};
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
        if (changed.length > 0) this.#server.reload();
        return { changed };
      }
      case "inspectClosed": {
        if (await acceptsSessions()) return { isOpen: true };
        const closed = await this.#inspectClosed();
        return closed === null ? {} : { closed };
      }
      case "renew":
        this.#server.renew(request.lease);
        return {};
      // The reply waits for these steps, and reports their failure.
      case "start":
      case "promote":
        await Promise.all(this.#submit(request));
        return {};
      // The agent follows these in the state. A restart that fails leaves no server, which is like a crash.
      case "begin":
      case "demote":
      case "restartStandby":
      case "restartPrimary":
        for (const ended of this.#submit(request))
          ended.catch((error: unknown) => this.#state.isExiting || this.fail(errorMessage(error)));
        return {};
    }
  }

  /** Returns the ends of the command's steps. */
  #submit(command: Command): Promise<void>[] {
    const { state, fences, added } = decide(this.#state, this.#server.primary !== null, command);
    this.#state = state;
    if (fences) this.#server.fence();
    return added.map((step) => {
      const ended = this.#drained
        .then(() => this.#run(step))
        .finally(() => this.#apply({ type: "stepEnded" }));
      this.#drained = ended.catch(() => {});
      return ended;
    });
  }

  #apply(event: MachineEvent): void {
    this.#state = after(this.#state, event);
  }

  #run(step: Step): Promise<void> {
    if (this.#state.isExiting) throw new Error("the server is stopping");
    switch (step.type) {
      case "start":
      case "startAgain":
        return this.#server.startStandby();
      case "stop":
        return this.#server.stop();
      case "promote":
        return this.#server.promote(step.lease, step.timeline);
      case "restartPrimary":
        return this.#server.restartPrimary(step.overrides);
      case "task":
        return this.#runTask(step.task);
    }
  }

  async #runTask(task: DataTask): Promise<void> {
    try {
      await this.#server.stop();
      await runDataTask(task, (bytes, totalBytes) => this.#apply({ type: "progress", bytes, totalBytes }));
    } catch (error) {
      const failure = { message: errorMessage(error), isFinal: error instanceof FinalFailure };
      this.#apply({ type: "taskFailed", failure });
      console.error(`muster: ${failure.message}`);
    }
    await this.#data.measure();
  }

  /** A server that has only just started, or is being promoted, opens by itself. */
  async #inspectClosed(): Promise<ClosedStandby | null> {
    const { id, uptimeMs, primary } = this.#server;
    if (id === null || uptimeMs < OPENS_WITHIN_MS || primary !== null || isRestarting(this.#state))
      return null;
    this.#inspection ??= inspectClosedStandby(id).finally(() => (this.#inspection = null));
    const closed = await this.#inspection.catch(() => null);
    return this.#server.id === id && this.#server.primary === null ? closed : null;
  }

  /** The requests that concern the lease do not wait for the disk, so their replies repeat what is known of the files. */
  async #report({ type }: GuardRequest): Promise<GuardState> {
    // A task that ends meanwhile is reported only together with its result.
    const taskBefore = taskOf(this.#state);
    if (type !== "renew" && type !== "demote") await this.#data.readFiles();
    this.#data.measureIfDue();
    const { id, primary, stoppedCleanly } = this.#server;
    return {
      ...this.#data.known,
      server: id,
      primary,
      stoppedCleanly,
      isRestarting: isRestarting(this.#state),
      task: taskOf(this.#state) ?? taskBefore,
      failure: this.#state.failure,
    };
  }
}
