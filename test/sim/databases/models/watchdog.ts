import type { FailsafeChannel } from "#agent/databases/ha/failsafe-delegate.ts";
import {
  FailsafeRenewer,
  type Delegation,
  type FailsafeLeases,
  type LeaseMessage,
  type RenewerEffect,
} from "#shared/databases/ha/failsafe-renewer.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import { ENGINE_LEASE_MS, FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";
import type { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { AgentProcess, Machine } from "./machine.ts";

const RESTART_MS = 300;
const LOSS_CHANCE = 0.02;

/** A host's watchdog process around the real `FailsafeRenewer`. The engine models enforce the expiry of a lease. */
export class WatchdogProcess {
  readonly life: ProcessLifetime;
  readonly #machine: Machine;
  readonly #renewer: FailsafeRenewer;
  #checkQuorum = (): void => {};
  #delegatedMs = 0;
  #timers = 0;

  constructor(machine: Machine) {
    this.#machine = machine;
    this.life = machine.newProcess();
    const inheritedMs = machine.hasGranted ? machine.uptimeMs() + FAILSAFE_LEASE_MS : 0;
    this.#renewer = new FailsafeRenewer(machine.name, `${machine.world.nowMs}`, inheritedMs);
  }

  delegate(delegation: Delegation | null, hasQuorum: () => Promise<boolean>): FailsafeLeases {
    const renewer = this.#renewer;
    this.#checkQuorum = () =>
      void hasQuorum().then((has) => has && this.life.enter(() => renewer.confirmQuorum()));
    this.#delegatedMs = this.#machine.uptimeMs();
    renewer.delegate(delegation);
    this.#schedule();
    return { grantedUntilMs: renewer.grantedUntilMs, heldUntilMs: renewer.heldUntilMs };
  }

  #schedule(): void {
    const timer = (this.#timers += 1);
    const { uptimeMs } = this.#machine;
    if (this.#renewer.dueMs === Infinity) return;
    this.life.after(Math.max(10, this.#renewer.dueMs - uptimeMs()), () => {
      if (timer !== this.#timers || this.#machine.engine === null) return;
      this.#execute(this.#renewer.poll(uptimeMs()));
      this.#schedule();
    });
  }

  #execute(effects: readonly RenewerEffect[]): void {
    const machine = this.#machine;
    for (const effect of effects) {
      if (effect.type === "checkQuorum") this.#checkQuorum();
      else if (effect.type === "extend")
        machine.engine?.extendLease(effect, machine.uptimeMs() - this.#delegatedMs > ENGINE_LEASE_MS);
      else {
        machine.hasGranted ||= effect.type === "reply";
        this.#send(effect.message);
      }
    }
  }

  /** Datagrams are lost, and on a slow network also reordered and replayed. */
  #send(message: LeaseMessage): void {
    const { world } = this.#machine;
    const { datagramPrng: prng, datagramDelayChance, schedule } = world;
    const name = message.type === "request" ? message.grantor : message.primary;
    const to = world.machines.find((one) => one.name === name);
    if (to === undefined || !world.connects(this.#machine, to) || prng.chance(LOSS_CHANCE)) return;
    const deliver = (): void => {
      const { watchdog } = to;
      watchdog?.life.enter(() => watchdog.#execute(watchdog.#renewer.receive(message, to.uptimeMs())));
    };
    const isLate = prng.chance(datagramDelayChance);
    if (isLate) schedule.after(prng.below(8000), deliver);
    if (!isLate || prng.chance(0.5)) schedule.after(prng.below(10), deliver);
  }
}

/** The agent's channel to the watchdog, which it restarts, and kills if it hangs. */
export function failsafeChannel(agent: AgentProcess, hasQuorum: () => Promise<boolean>): FailsafeChannel {
  const { machine, life } = agent;
  let latest: Delegation | null = null;
  let isChecking = false;
  const checkQuorum = (): Promise<boolean> =>
    new Promise((resolve) =>
      life.enter(() => {
        if (isChecking) return resolve(false);
        isChecking = true;
        void hasQuorum()
          .then(resolve)
          .finally(() => (isChecking = false));
      }),
    );
  const send = (): Promise<FailsafeLeases> => {
    const watchdog = (machine.watchdog ??= new WatchdogProcess(machine));
    const delegation = latest;
    return agent.call(watchdog.life, () => watchdog.delegate(delegation, checkQuorum));
  };
  machine.onWatchdogExit = () => life.after(RESTART_MS, () => void send());
  return {
    delegate(delegation) {
      latest = delegation;
      const { promise, resolve } = Promise.withResolvers<FailsafeLeases>();
      let isPending = true;
      void send()
        .then(resolve)
        .finally(() => (isPending = false));
      life.after(ACTION_MS, () => {
        if (!isPending) return;
        machine.killWatchdog();
        resolve({ grantedUntilMs: machine.uptimeMs() + FAILSAFE_LEASE_MS, heldUntilMs: 0 });
      });
      return promise;
    },
    [Symbol.asyncDispose]: async () => {},
  };
}
