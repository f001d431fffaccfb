import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { CommandRunner } from "#agent/services/commands/command-runner.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { findServiceCluster } from "#shared/registry/queries/service-clusters.ts";
import type { ServiceSetting } from "#shared/services/service-config.ts";
import type { ServiceLocalState } from "./local-state.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const HOOK_MS_MAX = 60_000;
const BACKOFF_INITIAL_MS = 10_000;
const BACKOFF_MS_MAX = 600_000;

interface Deps {
  readonly registry: Registry;
  readonly commands: CommandRunner;
  readonly localState: ServiceLocalState;
  readonly clock: Clock;
  readonly log: Log;
}

/** Runs a service's hooks when it is disabled or enabled, even if that happened while the agent was down. */
export class ServiceHooks implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #services: readonly ServiceSetting[];
  readonly #reconciling = new Map<ServiceSetting, Promise<void>>();
  readonly #stopped = new AbortController();
  readonly #stack = new DisposableStack();

  constructor(deps: Deps, services: readonly ServiceSetting[]) {
    this.#deps = deps;
    this.#services = services.filter(({ onDisable, onEnable }) => onDisable !== null || onEnable !== null);
  }

  start(): void {
    if (this.#services.length === 0) return;
    const { registry } = this.#deps;
    const reconcileAll = (): void => {
      for (const service of this.#services) {
        if (this.#reconciling.has(service)) continue;
        const done = this.#reconcile(service).finally(() => this.#reconciling.delete(service));
        this.#reconciling.set(service, done);
      }
    };
    this.#stack.use(registry.watch(["serviceClusters"], reconcileAll));
    reconcileAll();
  }

  /** Runs hooks until the service is in its desired state. Never rejects. */
  async #reconcile(service: ServiceSetting): Promise<void> {
    const { localState, clock, log } = this.#deps;
    const { signal } = this.#stopped;
    let failures = 0;
    while (!signal.aborted) {
      const disabled = this.#shouldBeDisabled(service);
      if (disabled === null || disabled === localState.isDisabled(service.name)) break;
      try {
        localState.setDisabled(service.name, null);
        await localState.save();
        await this.#run(service, disabled);
        localState.setDisabled(service.name, disabled);
        await localState.save();
        log.info({ service: service.name, disabled }, "service was enabled or disabled");
      } catch (error) {
        if (signal.aborted) break;
        const waitMs = backoffMs(failures, BACKOFF_INITIAL_MS, BACKOFF_MS_MAX);
        log.warn(
          { service: service.name, disabled, err: error, again_ms: waitMs },
          "a service's hook failed",
        );
        await clock.sleep(waitMs, signal).catch(() => undefined);
        failures += 1;
      }
    }
  }

  /** Returns whether the service should be disabled, or null in a rehearsal and while the registry is not available. */
  #shouldBeDisabled({ cluster, binary, disabled }: ServiceSetting): boolean | null {
    const { state } = this.#deps.registry;
    if (isRehearsal(state)) return null;
    if (disabled || cluster === null) return disabled;
    return state.cluster === null ? null : (findServiceCluster(state, cluster, binary)?.disabled ?? false);
  }

  async #run({ name, binary, cluster, user, ...hooks }: ServiceSetting, disabled: boolean): Promise<void> {
    const { registry, commands, clock } = this.#deps;
    const command = disabled ? hooks.onDisable : hooks.onEnable;
    if (command === null) return;
    const done = new AbortController();
    const timeout = new AbortController();
    const begin = (): void => {
      clock.sleep(HOOK_MS_MAX, done.signal).then(
        () => timeout.abort(new Error(`the hook timed out after ${HOOK_MS_MAX / 1000} s`)),
        () => undefined, // The hook finished before the timeout.
      );
    };
    const reason = findServiceCluster(registry.state, cluster ?? "", binary)?.disabledReason ?? "";
    const env = {
      MUSTER_SERVICE: name,
      MUSTER_CLUSTER: cluster ?? "",
      MUSTER_REASON: escapeControls(reason),
    };
    try {
      const signal = AbortSignal.any([timeout.signal, this.#stopped.signal]);
      const end = await commands.run(command, { signal, begin }, { user, env, keepsChildren: true });
      if (end.code !== 0)
        throw new Error(`${end.signal ?? `exit code ${end.code}`}: ${escapeControls(end.output)}`);
    } finally {
      done.abort();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort(new Error("the agent is shutting down"));
    this.#stack.dispose();
    await Promise.all(this.#reconciling.values());
  }
}
