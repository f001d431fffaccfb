import { Type } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { InstallOsRequest } from "#agent/ports/privileged.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isAllowedScriptVariable, readDefinition } from "#agent/privileged/os-definitions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { paramsOf } from "#shared/scaling-groups/profile-instance-template.ts";
import { resolveNic } from "#shared/instances/nics.ts";
import { osScriptVariables, parametersFor } from "#shared/instances/os-definitions.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { JOB_REPORT_LINES_MAX } from "#shared/registry/limits.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { OsVariant } from "./os-variants.ts";
import { runScripts } from "./install-scripts.ts";
import { requireValues, type ValueCipher } from "#shared/model/workload-values.ts";

/** Delay before a failed installation is retried automatically. Each attempt may download a whole OS. */
const RETRY_DELAY_MS = 600_000;
/** Script output is batched because every append to a job's log is a registry write. */
const OUTPUT_FLUSH_INTERVAL_MS = 1000;

const VerifyParams = Type.Object({
  system: Type.String(),
  params: Type.Record(Type.String(), Type.String()),
});

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly self: MemberId;
  readonly cipher: ValueCipher;
}

interface Options {
  readonly variants: ReadonlyMap<string, OsVariant>;
  /** Whether the root helper is available. */
  readonly isService: boolean;
}

interface Attempt {
  /** The OS installation's inputs as JSON, used to detect changes. */
  readonly spec: string;
  readonly canceled: AbortController;
  /** The OS install scripts' latest output lines not yet sent to a job's log. */
  readonly lines: string[];
  failed?: { readonly error: Error; readonly untilMs: number };
}

/** Installs operating systems on VM disks by running Ganeti OS definitions. */
export class OsInstaller {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #attempts = new Map<string, Attempt>();
  readonly #followers = new Map<string, Debouncer>();

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Installs the OS on empty disks and syncs them. Does nothing if the image is not an OS definition. */
  async install(
    instance: Instance,
    {
      disks,
      exposeDataDisks,
    }: Pick<InstancePaths, "disks"> & { readonly exposeDataDisks: (signal: AbortSignal) => Promise<void> },
    signal: AbortSignal,
  ): Promise<void> {
    const { registry, clock, cipher } = this.#deps;
    const { uuid, name, system: image, installed, started } = instance;
    if (instance.kind !== "vm" || !this.#options.variants.has(image)) return;
    for (const known of this.#attempts.keys())
      if (!registry.state.instances.has(known)) this.#attempts.delete(known);
    const { params } = requireValues({ params: paramsOf(registry.state, instance) }, cipher);
    const spec = JSON.stringify([name, image, installed, started, params, instance.disks]);
    const previous = this.#attempts.get(uuid);
    if (previous?.spec === spec && previous.failed && clock.monotonicMs() < previous.failed.untilMs)
      throw previous.failed.error;

    const attempt: Attempt = { spec, canceled: new AbortController(), lines: [] };
    this.#attempts.set(uuid, attempt);
    const logLine = (line: string): void => {
      if (attempt.lines.push(line) > JOB_REPORT_LINES_MAX) attempt.lines.shift();
      this.#followers.get(uuid)?.schedule();
    };
    try {
      const request = {
        ...this.#verifyRequestFor(image, params),
        facts: this.#factsOf(instance),
        disks: disks.map(({ path, size }) => ({ path, size })),
      };
      const combinedSignal = AbortSignal.any([signal, attempt.canceled.signal]);
      await exposeDataDisks(combinedSignal);
      await runScripts(request, { ...this.#options, signal: combinedSignal, logLine });
      for (const { path } of disks) await WorkloadPath.entry(path).syncFiles();
    } catch (cause) {
      const error = new Error(`${image}: ${errorMessage(cause)}`, { cause });
      const untilMs = attempt.canceled.signal.aborted ? Infinity : clock.monotonicMs() + RETRY_DELAY_MS;
      attempt.failed = { error, untilMs };
      throw error;
    }
  }

  /** Forwards install script output to a task until disposed. Canceling the task stops the scripts. */
  follow(uuid: string, { signal, appendLog }: Pick<HostTask, "signal" | "appendLog">): Disposable {
    const flush = (): void => {
      for (const line of this.#attempts.get(uuid)?.lines.splice(0) ?? []) appendLog(line);
    };
    const cancel = (): void =>
      this.#attempts.get(uuid)?.canceled.abort(new Error("the installation was canceled"));
    const debouncer = new Debouncer(this.#deps, flush, { everyMs: OUTPUT_FLUSH_INTERVAL_MS });
    this.#followers.set(uuid, debouncer);
    signal.addEventListener("abort", cancel, { once: true });
    flush();
    return {
      [Symbol.dispose]: () => {
        signal.removeEventListener("abort", cancel);
        if (this.#followers.get(uuid) === debouncer) this.#followers.delete(uuid);
        debouncer[Symbol.dispose]();
        flush();
      },
    };
  }

  /** Rejects if the OS definition does not accept these parameters. */
  async verify({ params: taskParams, signal, appendLog }: HostTask): Promise<null> {
    const { system: image, params } = requireValues(Value.Parse(VerifyParams, taskParams), this.#deps.cipher);
    const lines: string[] = [];
    const logLine = (line: string): void => {
      if (lines.push(line) > JOB_REPORT_LINES_MAX) lines.shift();
    };
    try {
      await runScripts(this.#verifyRequestFor(image, params), { ...this.#options, signal, logLine });
      return null;
    } catch (error) {
      throw new AppError("change_refused", { what: `install ${image}`, reason: errorMessage(error) });
    } finally {
      for (const line of lines) appendLog(line);
    }
  }

  /** Builds an OS install request without disks, which only verifies the OS definition's parameters. */
  #verifyRequestFor(image: string, given: Instance["params"]): InstallOsRequest {
    const found = this.#options.variants.get(image);
    if (found === undefined) throw new Error("the instance's host does not offer this image");
    const { directory, variant, timeoutMs } = found;
    const parameters = parametersFor(given, readDefinition(directory).parameters);
    if (typeof parameters === "string") throw new Error(parameters);
    const seconds = Math.ceil(timeoutMs / 1000);
    return { do: "install", folder: directory, variant, parameters, facts: {}, disks: null, seconds };
  }

  #factsOf(instance: Instance): InstallOsRequest["facts"] {
    const { registry, self } = this.#deps;
    const { state } = registry;
    const nics = instance.nics.map((nic) => resolveNic(state, state.members.get(self) ?? null, nic));
    const all = osScriptVariables(instance, { host: nameOf(state, self), nics });
    // Omit free-text variables that the root helper would reject, except INSTANCE_NAME, which OS scripts require.
    return Object.fromEntries(
      Object.entries(all).filter(
        ([name, value]) => name === "INSTANCE_NAME" || isAllowedScriptVariable(name, value),
      ),
    );
  }
}
