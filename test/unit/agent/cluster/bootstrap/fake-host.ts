import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import type { FakeJoinNetwork } from "./fake-join-network.ts";
import type { JoinServerOptions } from "#agent/cluster/bootstrap/admission/join-server.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { runUnrecorded } from "#agent/cluster/bootstrap/attempt/step-recorder.ts";
import type { ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import type { SplitBrainTracker } from "#agent/cluster/bootstrap/leaving/split-brain-tracker.ts";
import { NonMemberServer } from "#agent/cluster/bootstrap/non-member-server.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import { ScryptQueue } from "#agent/credentials/scrypt-queue.ts";
import { ScryptPasswords } from "#agent/credentials/password-hashing.ts";
import { ScramSha256 } from "#agent/credentials/scram.ts";
import type { BackupFile, Backups } from "#agent/ports/registry-backup.ts";
import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { ClusterRuntime, LocalRegistryCopy, Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { PeerAddresses, PeerEvent, JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { HostAddress, HostFacts } from "#shared/model/host-facts.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeInventory } from "#test/support/fakes/fake-inventory.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

/** Peer id of the only voter in `LocalRegistry`. */
export const FIRST_PEER = "12D3KooWLocal";
const SCRYPT_N = 1024;

const kdf = new ScryptQueue();
export const passwords = new ScryptPasswords({ kdf }, { n: SCRYPT_N });
export const scram = new ScramSha256({ kdf }, { nMin: SCRYPT_N });
export const proofs = joinProofs();

type RuntimeStep = "found" | "follow" | "copy" | "recover" | "forget";

/** Fake of the runtime that bootstrap uses to enter and leave clusters. */
export class FakeRuntime implements ClusterRuntime {
  registry: Registry = emptyRegistry();
  /** Hook called before each runtime step, so that a test can throw or pause. */
  before: (step: RuntimeStep) => Promise<void> | void = () => undefined;
  /** The registry that this host adopts when it joins a cluster. */
  follows: Registry | null = null;
  readonly steps: string[] = [];
  readonly #disk: MemoryDisk;

  constructor(disk: MemoryDisk) {
    this.#disk = disk;
  }

  async found(cluster: ClusterIdentity): Promise<void> {
    await this.#step("found");
    this.registry = new LocalRegistry();
    await openMemoryStores(this.#disk).identity.saveCluster(cluster);
  }

  async follow(cluster: ClusterIdentity): Promise<void> {
    await this.#step("follow");
    if (this.follows === null) throw new Error("the test has not said whom this host follows");
    this.registry = this.follows;
    await openMemoryStores(this.#disk).identity.saveCluster(cluster);
  }

  /** Copies the in-memory state, because `LocalRegistry` never writes to disk. */
  async copy(): Promise<LocalRegistryCopy | null> {
    await this.#step("copy");
    const identity = await openMemoryStores(this.#disk).identity.cluster();
    return identity === null ? null : { identity, state: decodeState(encodeState(this.registry.state)) };
  }

  async recover(cluster: ClusterIdentity, state: RegistryState): Promise<void> {
    await this.#step("recover");
    await openMemoryStores(this.#disk).identity.saveCluster(cluster);
    const registry = new LocalRegistry();
    // Clear the sessions: the new registry restarts its command numbering, like a restarted agent.
    Object.assign(registry.state, { ...state, sessions: new Map() });
    this.registry = registry;
  }

  async forget(): Promise<void> {
    await this.#step("forget");
    this.registry = emptyRegistry();
    await openMemoryStores(this.#disk).forgetCluster();
  }

  async #step(step: RuntimeStep): Promise<void> {
    await this.before(step);
    this.steps.push(step);
  }
}

/** Returns the empty, leaderless registry of a host that is not in a cluster. */
function emptyRegistry(): Registry {
  const registry = new LocalRegistry();
  registry.quorum = false;
  return registry;
}

/** Returns a split-brain tracker stub for hosts that never meet another cluster incarnation. */
export function noSplit(): Pick<SplitBrainTracker, "current" | "isYielding" | "report"> {
  return { current: null, isYielding: false, report: () => undefined };
}

/** In-memory backup store. */
export class FakeBackups implements Backups {
  readonly files = new Map<string, { readonly head: BackupHeader; readonly state: RegistryState }>();
  /** If set, `save` throws this error. */
  broken: Error | null = null;

  pack(state: Readonly<RegistryState>, identity: ClusterIdentity): string {
    return `${JSON.stringify(headOf(state, identity))}\n`;
  }

  async save(state: Readonly<RegistryState>, identity: ClusterIdentity): Promise<BackupFile> {
    if (this.broken !== null) throw this.broken;
    const head = headOf(state, identity);
    const path = `/backups/${this.files.size + 1}`;
    this.files.set(path, { head, state: structuredClone(state) });
    return { path, head };
  }

  async read(path: string): Promise<{ head: BackupHeader; path: string; state: RegistryState }> {
    const file = this.files.get(path);
    if (file === undefined) throw new AppError("path_error", { path, cause: "ENOENT: no such file" });
    return { ...file, state: structuredClone(file.state), path };
  }
}

function headOf(state: Readonly<RegistryState>, identity: ClusterIdentity): BackupHeader {
  return {
    muster_backup: 1,
    cluster_id: identity.clusterId,
    cluster_name: state.cluster?.name ?? "",
    incarnation: identity.incarnation,
    term: state.term,
    index: state.index,
    taken_at_ms: 0,
    host: "fake",
    software_version: SOFTWARE_VERSION,
    bytes: 0,
    sha256: "0".repeat(64),
  };
}

/** Host for bootstrap tests, with an in-memory disk, a fake clock and real password hashing. */
export class FakeHost {
  /** To simulate a new host key, change this peer id and call `restart`. */
  peer: string;
  readonly clock: FakeClock;
  readonly disk = new MemoryDisk();
  readonly log = new RecordingLog();
  readonly runtime = new FakeRuntime(this.disk);
  readonly backups = new FakeBackups();
  /** Names of the states the bootstrap driver has entered, in order. */
  readonly states: string[] = [];
  /** Peer resolution result for each API address. */
  readonly agents = new Map<string, FakeHost | PeerAddresses | Error>();
  /** Members that this host considers alive. */
  readonly alive = new Set<string>();
  /** Members whose agents respond to this host. */
  readonly responsivePeers = new Set<string>();
  readonly #peerListeners = new Set<(event: PeerEvent) => void>();
  /** CA certificates passed to peer resolution to verify addresses. */
  readonly trustedCas: string[] = [];
  /** Throttles failed authentication attempts by joining hosts. */
  readonly guesses: QueuedLoginThrottle;
  listening: string[];
  readonly inventory: FakeInventory;
  transport: JoinTransport;
  driver: BootstrapDriver;

  constructor(options: {
    peer: string;
    joinNetwork: FakeJoinNetwork;
    dir: string;
    clock?: FakeClock;
    address?: string;
  }) {
    this.peer = options.peer;
    this.clock = options.clock ?? new FakeClock();
    this.guesses = new QueuedLoginThrottle(this);
    const address = options.address ?? "10.0.0.1";
    this.listening = [`/ip4/${address}/tcp/9444`];
    const { dir } = options;
    const paths = { persistent: `${dir}/persist`, ephemeral: `${dir}/tmp`, bigstore: null };
    this.inventory = new FakeInventory(factsOf([hostAddress(address)]), paths);
    this.transport = options.joinNetwork.transportOf(this.peer, this.listening);
    this.driver = this.#boot();
  }

  get paths(): StoragePaths {
    return this.inventory.paths();
  }

  set paths(paths: StoragePaths) {
    this.inventory.setPaths(paths);
  }

  set addresses(addresses: HostAddress[]) {
    this.inventory.facts = factsOf(addresses);
  }

  get deps(): BootstrapDeps {
    const stores = openMemoryStores(this.disk);
    return {
      store: stores.bootstrap,
      identity: stores.identity,
      runtime: this.runtime,
      transport: this.transport,
      inventory: this.inventory,
      passwords,
      scram,
      proofs,
      backups: this.backups,
      resolvePeer: this.#resolvePeer,
      step: runUnrecorded,
      clock: this.clock,
      log: this.log,
      host: {
        peer: this.peer,
        uuid: `uuid-of-${this.peer}`,
        name: `host-${this.peer.slice(-6)}`,
        softwareVersion: SOFTWARE_VERSION,
      },
      apiUrls: () => [`https://${this.peer}:9443`],
    };
  }

  /** Simulates `kill -9` and a restart from the same disk. */
  async restart(): Promise<BootstrapState> {
    this.driver = this.#boot();
    return this.driver.resume();
  }

  /** Starts accepting join requests. */
  sponsor(options: JoinServerOptions = {}): void {
    const { transport, identity, clock, log } = this.deps;
    const { runtime } = this;
    const registry = new Proxy({} as Registry, {
      get: (_target, property: keyof Registry) => {
        const value: unknown = runtime.registry[property];
        return typeof value === "function" ? (value.bind(runtime.registry) as unknown) : value;
      },
    });
    const isMember = (): boolean => this.driver.state.name === "completed";
    const strangers = new NonMemberServer(
      {
        self: this.peer,
        transport: {
          onJoin: (handler) => transport.onJoin(handler),
          isResponsive: async (peer) => this.responsivePeers.has(peer),
          onPeer: (listener) => {
            this.#peerListeners.add(listener);
            return { [Symbol.dispose]: () => void this.#peerListeners.delete(listener) };
          },
        },
        registry,
        identity,
        scram,
        proofs,
        loginThrottle: this.guesses,
        clock,
        log,
        isMember,
        isAlive: (peer) => this.alive.has(peer),
        copies: { handle: () => Promise.reject(new Error("this test asks for no copies")) },
        split: noSplit(),
      },
      options,
    );
    strangers.start();
  }

  /** Simulates a member connecting to this host. */
  connect(host: FakeHost): void {
    this.responsivePeers.add(host.peer);
    const { clusterId, incarnation } = this.disk.durable.cluster ?? { clusterId: "", incarnation: 1 };
    const [clockMs, heardAtMs] = [host.clock.now(), this.clock.now()];
    const hello = {
      clusterId,
      incarnation,
      protocol: 1,
      software: "test",
      clockMs,
      heardAtMs,
      meshAddrs: [],
    };
    for (const listener of this.#peerListeners) listener({ type: "up", peer: host.peer, hello });
  }

  /** Waits for the current bootstrap attempt to finish. */
  async settled(): Promise<BootstrapState> {
    const over = (state: BootstrapState): boolean => state.name === "error" || state.name === "completed";
    if (over(this.driver.state)) return this.driver.state;
    return new Promise((resolve) => {
      const watch = this.driver.onChange((state) => {
        if (!over(state)) return;
        watch[Symbol.dispose]();
        resolve(state);
      });
    });
  }

  readonly #resolvePeer: ResolvePeer = async (address, _port, _signal, { trustedCa = "" } = {}) => {
    if (trustedCa !== "") this.trustedCas.push(trustedCa);
    const found = this.agents.get(address);
    if (found instanceof FakeHost) return { peer: found.peer, meshAddrs: found.listening };
    if (found === undefined) throw new Error("the connection was refused");
    if (found instanceof Error) throw found;
    return found;
  };

  #boot(): BootstrapDriver {
    const driver = new BootstrapDriver(this.deps, { resolvePeer: this.#resolvePeer });
    driver.onChange(({ name }) => {
      if (this.states.at(-1) !== name) this.states.push(name);
    });
    return driver;
  }
}

/** Returns the bootstrap request that the API builds from a minimal body, with optional overrides. */
export function request(more: Partial<BootstrapRequest> = {}): BootstrapRequest {
  return {
    nodes: [],
    apiPort: 9443,
    credentials: { username: "admin", password: "correct horse" },
    identity: { externalAddrs: [] },
    paths: {},
    limits: {},
    bigstore: {},
    policy: {},
    dnsSuffixes: [],
    rackAware: false,
    maxRetries: 0,
    retryTimeS: 0,
    ...more,
  };
}

export function hostAddress(address: string, more: Partial<HostAddress> = {}): HostAddress {
  return {
    address,
    format: address.includes(":") ? "ipv6" : "ipv4",
    if_name: "eth0",
    private: true,
    prefix_length: 24,
    mac: null,
    speed_mbps: null,
    bridge: false,
    ...more,
  };
}

export function factsOf(addresses: HostAddress[]): HostFacts {
  return makeFacts({ static: { addresses } });
}
