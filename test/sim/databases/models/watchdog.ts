import { QUORUM_CHECK, type Request } from "#agent/databases/engines/watchdog/messages.ts";
import type { FailsafeChannel } from "#agent/databases/ha/failsafe-delegate.ts";
import {
  WatchdogFailsafeChannel,
  type WatchdogAccess,
} from "#agent/databases/ha/watchdog-failsafe-channel.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import {
  FailsafeRenewer,
  type LeaseMessage,
  type RenewerEffect,
} from "#shared/databases/ha/failsafe-renewer.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";
import type { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { AgentProcess, Machine } from "./machine.ts";

/** How long the agent takes to restart the watchdog, or to connect to one that systemd has restarted. */
const RESTART_MS = 300;
const LOSS_CHANCE = 0.02;

/** A host's watchdog process around the real `FailsafeRenewer`. The engine models enforce the expiry of a lease. */
export class WatchdogProcess {
  readonly life: ProcessLifetime;
  readonly #machine: Machine;
  readonly #renewer: FailsafeRenewer;
  #checkQuorum = (): void => {};
  #delegatedMs = -Infinity;
  #timers = 0;

  constructor(machine: Machine) {
    this.#machine = machine;
    this.life = machine.newProcess();
    this.#renewer = new FailsafeRenewer(machine.name, `${machine.world.nowMs}`, inheritedGrantMs(machine));
    this.#renewer.delegate(machine.storedDelegation);
    this.#schedule();
  }

  /** Handles an agent's request. */
  respond(request: Request, checkQuorum: () => void) {
    const [machine, renewer] = [this.#machine, this.#renewer];
    if (request.type === "confirmQuorum") renewer.confirmQuorum();
    if (request.type !== "delegate") return {};
    this.#checkQuorum = checkQuorum;
    this.#delegatedMs = machine.uptimeMs();
    renewer.delegate(request.delegation);
    machine.isAlone = request.delegation?.primary?.grantors.length === 0;
    machine.storedDelegation = machine.disk.isFull ? null : renewer.resumable;
    this.#schedule();
    return { leases: { grantedUntilMs: renewer.grantedUntilMs, heldUntilMs: renewer.heldUntilMs } };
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

function inheritedGrantMs(machine: Machine): number {
  return machine.hasGranted ? machine.uptimeMs() + FAILSAFE_LEASE_MS : 0;
}

/** The agent's connection to the watchdog, which it restarts. */
function openLink(agent: AgentProcess, { onConnect, onResponse }: Parameters<WatchdogAccess["openLink"]>[0]) {
  const { machine, life } = agent;
  let connected: WatchdogProcess | null = null;
  let isStarted = false;
  const connect = (): void => {
    if (machine.isWatchdogDown && !machine.agentRestartsWatchdog) return;
    const watchdog = (machine.watchdog ??= new WatchdogProcess(machine));
    if (connected === watchdog) return;
    connected = watchdog;
    onConnect();
  };
  const checkQuorum = () => life.enter(() => onResponse({ id: QUORUM_CHECK, isReady: true }));
  machine.onWatchdogExit = () => life.after(RESTART_MS, connect);
  if (machine.isWatchdogDown) machine.onWatchdogExit();
  return {
    isOpen: true,
    start() {
      if (!isStarted && !machine.isWatchdogDown) connect();
      isStarted = true;
    },
    async call(request: Request, timeoutMs: number) {
      const watchdog = connected;
      if (watchdog?.life.alive !== true) return undefined;
      const respond = () => ({ id: 1, isReady: true, ...watchdog.respond(request, checkQuorum) });
      const response = agent.call(watchdog.life, respond);
      if (!watchdog.life.frozen && !life.frozen) return response;
      return Promise.race([response, agent.clock.sleep(timeoutMs).then(() => undefined)]);
    },
    [Symbol.asyncDispose]: async () => {},
  };
}

/** The agent's real channel to the model of the watchdog. */
export function failsafeChannel(agent: AgentProcess, hasQuorum: () => Promise<boolean>): FailsafeChannel {
  const { machine, clock } = agent;
  const supervisor: Partial<Supervisor> = {
    pidOf: () => null,
    hasEnded: async () => machine.isWatchdogDown,
    kill: async () => machine.killWatchdog(),
  };
  const access: WatchdogAccess = {
    openLink: (options) => openLink(agent, options),
    inheritedGrantMs: () => inheritedGrantMs(machine),
    async revokeDelegations() {
      if (machine.isWatchdogDown) machine.storedDelegation = null;
      return machine.isWatchdogDown;
    },
  };
  const datagramKey = { current: () => null, onChange: () => new DisposableStack() };
  return new WatchdogFailsafeChannel(
    { clock, supervisor: supervisor as Supervisor, datagramKey, hasQuorum, access },
    {
      directory: "",
      listen: [],
      node: machine.name,
      workDir: "",
      recipient: { engine: "redis", leaseFile: "" },
    },
  );
}

/** Kills the watchdog. systemd, if the hosts have it, restarts it within the time that a lease leaves for the fence. */
export function crashWatchdog(machine: Machine): void {
  const { schedule, datagramPrng, hasSystemd } = machine.world;
  machine.killWatchdog();
  if (!hasSystemd) return;
  schedule.after(100 + datagramPrng.below(ENGINE_FENCE_MS - 100), () => {
    if (machine.hasPower && machine.isWatchdogDown) machine.watchdog = new WatchdogProcess(machine);
  });
}
