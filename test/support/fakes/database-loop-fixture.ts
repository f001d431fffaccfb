import type { Engine } from "#agent/databases/engines/engine-interface.ts";
import { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { LocalState, LocalStateStore } from "#agent/databases/local-state.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import type { FakeClock } from "./fake-clock.ts";
import { FakeEngine, FakeEngines } from "./fake-database-engine.ts";
import type { LocalRegistry } from "./in-memory-registry.ts";
import { RecordingLog } from "./recording-log.ts";

type Deps = ConstructorParameters<typeof DatabaseLoop>[0];
type Overrides = Partial<Deps> & { readonly clock: FakeClock; readonly registry: LocalRegistry };

export class FakeLocalState implements LocalStateStore {
  current: LocalState;

  constructor(initial: Partial<LocalState> = {}) {
    this.current = {
      version: 1,
      uuid: "a",
      follows: null,
      applied: null,
      promoted: null,
      consented: null,
      ...initial,
    };
  }

  async change(changes: Partial<LocalState>): Promise<void> {
    this.current = { ...this.current, ...changes };
  }
}

export function engineWith(clock: FakeClock, overrides: Partial<Engine> = {}): Engine {
  return Object.assign(new FakeEngine(new FakeEngines(() => clock.monotonicMs()).start()), overrides);
}

/** By default, a healthy managed database `a` on peer-1 whose peers do not respond. */
export function loopDeps(overrides: Overrides): Deps {
  const { clock, registry } = overrides;
  const uptimeMs = () => clock.monotonicMs();
  return {
    self: "peer-1",
    uptimeMs,
    log: new RecordingLog(),
    setting: { engine: "tarantool", managed: true, workDir: "/srv/shop" },
    engine: engineWith(clock),
    localState: new FakeLocalState(),
    supervisor: { activityOf: async () => null, hasEnded: async () => false, kill: async () => {} },
    leaseManager: new LeaseManager({ registry, uptimeMs }),
    failsafeLeases: { request: async () => false },
    portProbes: { reachedFrom: async () => [] },
    failsafe: { set: () => {}, flush: async () => {}, heldUntilMs: async () => 0 },
    reinitializer: {
      pendingRequest: null,
      reinitialize: async () => null,
      restore: async () => null,
      restart: async () => {},
      isEmpty: async () => false,
    },
    reportOf: async () => null,
    describeDivergence: async () => null,
    describeOtherOwner: () => null,
    busyTimeoutMs: () => 30_000,
    hasGrantedFailsafeLease: () => false,
    startWatchdog: () => {},
    willRestart: async () => true,
    onPhaseChange: () => {},
    ...overrides,
  };
}

export function startLoop(overrides: Overrides): DatabaseLoop {
  const loop = new DatabaseLoop(loopDeps(overrides));
  overrides.registry.onChange(() => loop.wake());
  loop.wake();
  return loop;
}
