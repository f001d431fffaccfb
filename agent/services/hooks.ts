import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Commands } from "#agent/services/commands/commands.ts";
import { visible } from "#shared/lib/visible.ts";
import { serviceClusterCalled } from "#shared/registry/queries/service-clusters.ts";
import type { ServiceSetting } from "#shared/services/setting.ts";
import type { ServiceMemory } from "./memory.ts";

const HOOK_MS_MAX = 60_000;
/** Retry delay after a hook fails. Doubles up to `BACKOFF_MS_MAX`. */
const FIRST_WAIT_MS = 10_000;
const LONGEST_WAIT_MS = 600_000;

interface Deps {
  readonly registry: Registry;
  readonly commands: Commands;
  readonly memory: ServiceMemory;
  readonly clock: Clock;
  readonly log: Log;
}

/** Runs a service's hooks when it is disabled or enabled, even if that happened while the agent was down. */
export class UseHooks implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #services: readonly ServiceSetting[];
  readonly #following = new Map<ServiceSetting, Promise<void>>();
  readonly #stopped = new AbortController();
  readonly #stack = new DisposableStack();

  constructor(deps: Deps, services: readonly ServiceSetting[]) {
    this.#deps = deps;
    this.#services = services.filter(({ onDisable, onEnable }) => onDisable !== null || onEnable !== null);
  }

  start(): void {
    if (this.#services.length === 0) return;
    const { registry } = this.#deps;
    const look = (): void => {
      for (const service of this.#services) {
        if (this.#following.has(service)) continue;
        const done = this.#follow(service).finally(() => this.#following.delete(service));
        this.#following.set(service, done);
      }
    };
    this.#stack.use(registry.watch(["serviceClusters"], look));
    look();
  }

  /** Runs hooks until the service is in its desired state. Never rejects. */
  async #follow(service: ServiceSetting): Promise<void> {
    const { memory, clock, log } = this.#deps;
    const { signal } = this.#stopped;
    let waitMs = FIRST_WAIT_MS;
    while (!signal.aborted) {
      const disabled = this.#wish(service);
      if (disabled === null || disabled === memory.isDisabled(service.name)) break;
      try {
        memory.setDisabled(service.name, null);
        await memory.save();
        await this.#run(service, disabled);
        memory.setDisabled(service.name, disabled);
        await memory.save();
        log.info({ service: service.name, disabled }, "service was enabled or disabled");
      } catch (error) {
        if (signal.aborted) break;
        log.warn(
          { service: service.name, disabled, err: error, again_ms: waitMs },
          "a service's hook failed",
        );
        await clock.sleep(waitMs, signal).catch(() => undefined);
        waitMs = Math.min(2 * waitMs, LONGEST_WAIT_MS);
      }
    }
  }

  /** Returns whether the service should be disabled, or null if the registry is not available yet. */
  #wish({ cluster, binary, disabled }: ServiceSetting): boolean | null {
    const { state } = this.#deps.registry;
    if (disabled || cluster === null) return disabled;
    return state.cluster === null ? null : (serviceClusterCalled(state, cluster, binary)?.disabled ?? false);
  }

  async #run({ name, binary, cluster, user, ...hooks }: ServiceSetting, disabled: boolean): Promise<void> {
    const { registry, commands, clock } = this.#deps;
    const command = disabled ? hooks.onDisable : hooks.onEnable;
    if (command === null) return;
    const done = new AbortController();
    const late = new AbortController();
    const begin = (): void => {
      clock.sleep(HOOK_MS_MAX, done.signal).then(
        () => late.abort(new Error(`it took longer than ${HOOK_MS_MAX / 1000} s`)),
        () => undefined, // The hook finished before the timeout.
      );
    };
    const reason = serviceClusterCalled(registry.state, cluster ?? "", binary)?.disabledReason ?? "";
    const env = { MUSTER_SERVICE: name, MUSTER_CLUSTER: cluster ?? "", MUSTER_REASON: visible(reason) };
    try {
      const signal = AbortSignal.any([late.signal, this.#stopped.signal]);
      const end = await commands.run(command, { signal, begin }, { user, env, leaves: true });
      if (end.code !== 0) throw new Error(`${end.signal ?? `exit code ${end.code}`}: ${visible(end.output)}`);
    } finally {
      done.abort();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort(new Error("the agent stops"));
    this.#stack.dispose();
    await Promise.all(this.#following.values());
  }
}
