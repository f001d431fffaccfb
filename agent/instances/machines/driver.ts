import type { Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";

import type {
  Adjusting,
  Driver,
  Launch,
  Limits,
  Place,
  Runner,
  Seen,
  Up,
  Wanted,
} from "#agent/instances/drivers/driver.ts";
import type { Ports } from "#agent/instances/drivers/ports.ts";
import type { Images } from "#agent/instances/guests/images.ts";
import { Notes } from "#agent/instances/guests/notes.ts";
import type { Taps } from "#agent/instances/guests/taps.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import { QEMU } from "#agent/programs/qemu.ts";
import type { ConnectedCard } from "#shared/instances/cards.ts";
import { seedFiles } from "#shared/instances/cloud-init.ts";
import {
  argumentsOf,
  cardModelOf,
  changesTo,
  demandFit,
  isUnchanged,
  Machine,
  newMachine,
  processLimitsOf,
  replicaArgumentsOf,
  type Connection,
  type Devices,
  type Hypervisor,
  type MachineCard,
  type MachineDisk,
} from "#shared/instances/machine.ts";
import { MigrationPart } from "#shared/instances/migration.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { copyImage } from "./disk-image.ts";
import { Home } from "./home.ts";
import { changeDevices, fileOf } from "./hot-plug.ts";
import {
  beginReceiving,
  KEY_USER,
  send,
  statusOf,
  takeBack,
  takeOver,
  untilLoaded,
  type Reception,
  type Sending,
} from "./migration.ts";
import { drain, Mirror, serveDisks, track } from "./mirror.ts";
import { Monitor } from "./monitor.ts";
import { seedDisk } from "./seed.ts";
import { diskTrafficOf } from "./traffic.ts";

const MACHINE_FILE = fileURLToPath(new URL("./machine.sh", import.meta.url));
/** Time limit for a newly started QEMU to respond on its monitor. */
const BEGIN_MS_MAX = 30_000;
const BEGIN_EVERY_MS = 20;
/** Sockets and files in QEMU's working directory. */
const FILES = ["monitor", "mirror", "changes", "serial", "vnc", "seed", "key", "replica-key"] as const;

const Note = Type.Object({
  machine: Machine,
  /** QEMU's working directory. */
  home: Type.String(),
  migration: Type.Optional(MigrationPart),
  /** Set if this QEMU only receives writes for a disk replica; see `Up`. */
  replicaEpoch: Type.Optional(Type.Integer()),
  isMirrored: Type.Optional(Type.Literal(true)),
});
type Note = Readonly<Static<typeof Note>>;

interface Deps {
  /** Runs QEMU like any program: adopts it after a restart, applies limits, and kills it when its lease expires. */
  readonly runner: Runner;
  readonly images: Pick<Images, "find">;
  readonly taps: Taps;
  readonly ports: Ports;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly folder: string;
  readonly systems: readonly SystemSetting[];
  /** The hypervisor, or the reason why this host cannot run VMs. */
  readonly hypervisor: Hypervisor | string;
  /** File name suffix that distinguishes this host's files from other hosts' in a shared directory. */
  readonly tag: string;
}

/** The parameters of one migration, shared by its source and target hosts. */
export interface Journey {
  readonly part: MigrationPart;
  /** Hex-encoded TLS key, used for this migration only. */
  readonly key: string;
  readonly sharesDisks: boolean;
}

/** Runs virtual machines with QEMU. */
export class MachineDriver implements Driver {
  readonly kind = "vm";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #notes: Notes<typeof Note>;
  readonly #files: Readonly<Record<(typeof FILES)[number], string>>;
  readonly #traffic = new Map<string, InstanceUsage>();
  /** Tail of each VM's queue of monitor sessions. */
  readonly #turns = new Map<string, Promise<unknown>>();

  constructor(deps: Deps, options: Options) {
    const { tag } = options;
    this.#deps = deps;
    this.#options = options;
    this.#notes = new Notes(options.folder, "machine.json", Note);
    this.#files = Object.fromEntries(FILES.map((name) => [name, `${name}-${tag}`])) as never;
  }

  async known(): Promise<readonly string[]> {
    return (await this.#notes.among(await this.#deps.runner.known())).map(([uuid]) => uuid);
  }

  async see(uuid: string): Promise<Seen> {
    const seen = await this.#deps.runner.see(uuid);
    if (seen.state === "ended")
      return seen.code === 0 && seen.well ? { ...seen, why: "its guest has powered off" } : seen;
    const note = seen.state === "up" ? await this.#notes.of(uuid) : null;
    return seen.state === "up" && note !== null ? upOf(seen, note) : seen;
  }

  async install(
    { system }: Pick<Launch, "system">,
    { disks: [first] }: Place,
    signal: AbortSignal,
  ): Promise<void> {
    const { image } = this.#systemOf(system);
    if (image === null) return;
    if (first === undefined) throw new Error(`${system} needs a disk`);
    await copyImage({ ...image, path: await this.#deps.images.find(image, signal) }, first, signal);
  }

  async start(launch: Launch): Promise<Up> {
    const { memory, vcpus, hvparams } = launch;
    const machine = newMachine(
      { memory, vcpus, ...devicesOf(launch) },
      parametersOf(hvparams),
      this.#hypervisor,
    );
    return this.#run(launch, { machine, home: launch.home });
  }

  /** Hot-plugs disks and NICs to match the desired state, and recovers a guest that QEMU has paused. */
  async adjust(wanted: Wanted, disks: Devices["disks"], adjusting: Adjusting): Promise<void> {
    const { uuid } = wanted;
    const note = await this.#notes.demand(uuid);
    if (note.migration !== undefined) return;
    const devices = { disks: sizesOf(disks), cards: cardsOf(wanted) };
    await this.#talk(uuid, async (monitor, home) => {
      await this.#keepGoing(uuid, monitor);
      const cards = await this.#deps.taps.trafficOf(note.machine.cards.filter(({ link }) => link !== ""));
      this.#traffic.set(uuid, { uuid, ...(await diskTrafficOf(monitor)), ...cards });
      await changeDevices(monitor, note.machine, devices, {
        ...adjusting,
        // The root helper has already given the VM's unit access to the volume.
        share: async (path, form) =>
          form === "volume" && process.getuid?.() !== 0 ? undefined : home.share(path),
        connect: async (card) => {
          await this.#connect({ ...wanted, home: note.home }, card);
          return this.#connectionOf(card, null);
        },
        disconnect: (card) => this.#deps.taps.remove(card),
        noteDown: (machine) => this.#notes.put(uuid, { ...note, machine }),
      });
    });
  }

  /** Returns the VM hardware that a migration target must reproduce. Rejects while device changes are pending. */
  async machineOf(wanted: Wanted, disks: Devices["disks"]): Promise<Machine> {
    const { machine } = await this.#notes.demand(wanted.uuid);
    if (isUnchanged(changesTo(machine, { disks, cards: cardsOf(wanted) }))) return machine;
    throw new Error("its disks or cards are not as they are to be yet");
  }

  /** Starts a VM that waits for an incoming migration on the local address `host`. */
  async receive(
    launch: Launch,
    like: Machine,
    { host, ...journey }: Journey & { readonly host: string },
  ): Promise<Reception> {
    const { uuid, home } = launch;
    const { ports } = this.#deps;
    demandFit(like, this.#hypervisor);
    // The same NICs may connect to different bridges on this host.
    const here = cardsOf(launch);
    const cards = like.cards.map((card) => ({
      ...card,
      link: here.find((one) => one.uuid === card.uuid)?.link ?? "",
    }));
    await this.#run(launch, { machine: { ...like, cards }, home, migration: journey.part });
    const holders = [`${uuid} memory`, `${uuid} disks`] as const;
    try {
      const at = { host, memory: await ports.take(holders[0]), disks: await ports.take(holders[1]) };
      await this.#talk(uuid, async (monitor, folder) =>
        beginReceiving(monitor, { at, ...(await this.#wayOf(like, journey, folder)) }),
      );
      return at;
    } finally {
      for (const holder of holders) ports.giveBack(holder);
    }
  }

  /** Migrates the VM out; see migration.ts. Call `finishMigration` afterwards, whatever the outcome. */
  async send(uuid: string, at: Reception, journey: Journey, how: Sending): Promise<number> {
    return this.#talk(uuid, async (monitor, home) => {
      const note = await this.#notes.demand(uuid);
      await this.#notes.put(uuid, { ...note, migration: journey.part });
      return send(monitor, { at, ...(await this.#wayOf(note.machine, journey, home)) }, how);
    });
  }

  /**
   * Accepts writes to a disk replica on the local address `host` and returns the port. If a VM is awaiting a migration
   * here, its QEMU serves the replica.
   */
  async serveReplica(
    launch: Launch,
    { epoch, key, host }: { readonly epoch: number; readonly key: string; readonly host: string },
  ): Promise<number> {
    const { uuid } = launch;
    const { ports } = this.#deps;
    if ((await this.see(uuid)).state !== "up") await this.#runReplica(launch, epoch);
    const holder = `${uuid} replica`;
    try {
      const port = await ports.take(holder);
      await this.#talk(uuid, async (monitor, home) => {
        const keyFolder = await keep(home, this.#files["replica-key"], key);
        await serveDisks(monitor, (await this.#notes.demand(uuid)).machine.disks, { host, port, keyFolder });
      });
      return port;
    } finally {
      ports.giveBack(holder);
    }
  }

  /**
   * Makes the replica's QEMU wait for in-flight writes. If its disk hangs, it stops responding and the primary host
   * drops the replica.
   */
  async drainReplica(uuid: string): Promise<void> {
    await this.#talk(uuid, drain).catch(() => undefined);
  }

  /** Opens the VM's disk mirror. Only one may be open at a time. */
  async mirrorOf(uuid: string): Promise<Mirror> {
    const home = new Home((await this.#notes.demand(uuid)).home);
    const monitor = await Monitor.open(await home.connect(this.#files.mirror));
    return new Mirror({
      monitor,
      home,
      disks: async () => (await this.#notes.demand(uuid)).machine.disks,
      keep: (key) => keep(home, this.#files["replica-key"], key),
      socket: this.#files.changes,
    });
  }

  untilArrived(uuid: string): Promise<void> {
    return this.#talk(uuid, untilLoaded);
  }

  /** Resumes the VM on this host after its migration has ended. */
  async conclude(uuid: string): Promise<void> {
    await this.#talk(uuid, async (monitor, home) => {
      const { migration, ...note } = await this.#notes.demand(uuid);
      if (migration === undefined) return;
      // The source host's disks are identical at this point, so start tracking changes now.
      if (migration.side === "destination" && note.isMirrored) await track(monitor, note.machine.disks);
      await (migration.side === "source" ? takeBack(monitor) : takeOver(monitor));
      await home.remove(this.#files.key);
      await this.#notes.put(uuid, note);
    });
  }

  /** Connects to a VM's console, which accepts one connection at a time. */
  async console(uuid: string, which: "serial" | "vnc"): Promise<Socket> {
    const home = new Home((await this.#notes.demand(uuid)).home);
    return await home.connect(this.#files[which]);
  }

  /** Presses the VM's power button. */
  async ask(uuid: string): Promise<void> {
    if ((await this.#notes.of(uuid)) !== null) await this.#deps.runner.ask(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    this.#traffic.delete(uuid);
    const note = await this.#notes.of(uuid);
    if (note === null) return;
    for (const card of note.machine.cards) await this.#deps.taps.remove(card);
    // The working directory may have been removed along with the disks.
    const home = new Home(note.home);
    for (const name of Object.values(this.#files)) await home.remove(name).catch(() => {});
  }

  end(uuid: string, why: string): Promise<void> {
    return this.#deps.runner.end(uuid, why);
  }

  taken(uuid: string, folder: string): Promise<number> {
    return this.#deps.runner.taken(uuid, folder);
  }

  async limit(_uuid: string, _limits: Limits): Promise<boolean> {
    return false;
  }

  /** Returns disk and network I/O, as sampled by `hotPlug`. The runner reports memory and CPU usage. */
  async usage(): Promise<readonly InstanceUsage[]> {
    return [...this.#traffic.values()];
  }

  async forget(uuid: string): Promise<void> {
    await this.#deps.runner.forget(uuid);
    await this.#notes.remove(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.#notes.remove(uuid);
    await this.#deps.runner.remove(uuid);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // VMs keep running when the agent stops.
  }

  get #hypervisor(): Hypervisor {
    const { hypervisor } = this.#options;
    if (typeof hypervisor === "string") throw new Error(hypervisor);
    return hypervisor;
  }

  #systemOf(name: string): Pick<SystemSetting, "user"> & NonNullable<SystemSetting["boot"]> {
    const { boot, user = null } =
      this.#options.systems.find((one) => one.name === name && one.kind === this.kind) ?? {};
    if (boot === undefined) throw new Error(`this host does not offer ${name}`);
    return { ...boot, user };
  }

  async #runReplica(launch: Launch, replicaEpoch: number): Promise<void> {
    const { uuid, name, home } = launch;
    const empty = { memory: 1, vcpus: 1, disks: sizesOf(launch.disks), cards: [] };
    const machine = newMachine(empty, parametersOf({ kvm_flag: "disabled" }), this.#hypervisor);
    await this.#notes.put(uuid, { machine, home, replicaEpoch });
    const around = { name, files: this.#files, fileOf: (disk: MachineDisk) => fileOf(launch, disk) };
    const command = () => [QEMU, ...replicaArgumentsOf(machine.disks, around)] as const;
    const program = { command, user: this.#systemOf(launch.system).user };
    // `run` is 0 because a replica process does not satisfy any start request.
    await this.#deps.runner.start({ ...launch, ...processLimitsOf(machine), run: 0, params: {}, program });
    await this.#untilItAnswers(uuid);
  }

  async #run(launch: Launch, note: Note): Promise<Up> {
    const { uuid, name, system, params, isMirrored } = launch;
    const { machine } = note;
    const { user, ...boot } = this.#systemOf(system);
    await this.#notes.put(uuid, { ...note, ...(isMirrored && { isMirrored }) });
    const home = new Home(launch.home);
    for (const file of Object.values(this.#files)) await home.remove(file);
    await home.write(
      this.#files.seed,
      await seedDisk(seedFiles(launch), join(this.#options.folder, uuid, "seed")),
    );
    for (const card of machine.cards) await this.#connect(launch, card);
    const { root_path: root, kernel_args: more } = parametersOf(launch.hvparams);
    const append = ["console=ttyS0", boot.kernel?.args, root && `root=${root}`, more]
      .filter(Boolean)
      .join(" ");
    const guestPort = Number(params["guest_port"]);
    const forwards = Number.isInteger(guestPort) && guestPort > 0 && guestPort <= 65_535;
    const forwarded = forwards ? machine.cards.find(({ link }) => link === "") : undefined;
    const command = (port: number): readonly [string, ...string[]] => [
      "bash",
      MACHINE_FILE,
      QEMU,
      ...argumentsOf(machine, {
        name,
        uuid,
        files: this.#files,
        fileOf: (disk) => fileOf(launch, disk),
        form: launch.form,
        connectionOf: (card) => this.#connectionOf(card, card === forwarded ? [port, guestPort] : null),
        kernel: boot.kernel && { ...boot.kernel, append },
        isAwaited: note.migration !== undefined,
        isMirrored: isMirrored === true,
        endsAtPanic: this.#hypervisor.endsAtPanic,
      }),
    ];
    const program = { command, user, isMachine: true } as const;
    // The guest's parameters are not passed to the QEMU process.
    const { port } = params;
    const own = { ...processLimitsOf(machine), params: port === undefined ? {} : { port } };
    const up = await this.#deps.runner.start({ ...launch, ...own, program });
    await this.#untilItAnswers(uuid);
    return upOf(up, note);
  }

  async #untilItAnswers(uuid: string): Promise<void> {
    const lateMs = performance.now() + BEGIN_MS_MAX;
    for (;;) {
      const error = await this.#talk(uuid, statusOf).then(
        () => null,
        (reason: unknown) => reason as Error,
      );
      if (error === null) return;
      const seen = await this.#deps.runner.see(uuid);
      if (seen.state === "ended") throw new Error(seen.said?.trim().split("\n").at(-1) || seen.why);
      if (performance.now() > lateMs) throw error;
      await sleep(BEGIN_EVERY_MS);
    }
  }

  /** Kills or resumes a guest that QEMU has paused because of an error. */
  async #keepGoing(uuid: string, monitor: Monitor): Promise<void> {
    const status = await statusOf(monitor);
    if (status === "internal-error" || status === "guest-panicked") await this.#deps.runner.kill(uuid);
    if (status !== "io-error") return;
    // Resuming retries the failed write, so the guest only sees a delay.
    await monitor.tell("cont");
    throw new Error("its guest waits, as its host's disk is full or fails");
  }

  async #connect(launch: Wanted & Pick<Place, "home">, { uuid, link }: MachineCard): Promise<void> {
    const card = launch.cards.find((one) => one.uuid === uuid);
    if (link === "" || card === undefined) return;
    await this.#deps.taps.make(
      card,
      await this.#deps.runner.ownerOf(launch, this.#systemOf(launch.system).user),
    );
  }

  #connectionOf(card: MachineCard, forward: readonly [number, number] | null): Connection {
    return card.link === "" ? { forward } : { tap: this.#deps.taps.nameOf(card) };
  }

  async #wayOf({ disks }: Machine, { key, sharesDisks }: Journey, home: Home) {
    return { keyFolder: await keep(home, this.#files.key, key), disks: sharesDisks ? [] : disks };
  }

  /** Runs `work` with a connection to the VM's monitor. Calls are serialized per VM. */
  async #talk<T>(uuid: string, work: (monitor: Monitor, home: Home) => Promise<T>): Promise<T> {
    const talk = async (): Promise<T> => {
      const home = new Home((await this.#notes.demand(uuid)).home);
      using monitor = await Monitor.open(await home.connect(this.#files.monitor));
      return await work(monitor, home);
    };
    const turn = (this.#turns.get(uuid) ?? Promise.resolve()).then(talk, talk);
    this.#turns.set(uuid, turn);
    try {
      return await turn;
    } finally {
      if (this.#turns.get(uuid) === turn) this.#turns.delete(uuid);
    }
  }
}

/** Writes a TLS pre-shared key for QEMU and returns the name of its directory. */
async function keep(home: Home, name: string, key: string): Promise<string> {
  await home.write(`${name}/keys.psk`, `${KEY_USER}:${key}\n`);
  return name;
}

function upOf(up: Up, { machine: { memory, vcpus }, migration, replicaEpoch }: Note): Up {
  return { ...up, memory, vcpus, ...(migration && { migration }), ...(replicaEpoch && { replicaEpoch }) };
}

function devicesOf(launch: Launch): Devices {
  return { disks: sizesOf(launch.disks), cards: cardsOf(launch) };
}

function sizesOf(disks: Devices["disks"]): Devices["disks"] {
  return disks.map(({ uuid, size }) => ({ uuid, size }));
}

function cardsOf({ cards, hvparams }: Pick<Launch, "cards" | "hvparams">): Devices["cards"] {
  const model = cardModelOf(parametersOf(hvparams));
  const linkOf = ({ mode, link, vlan }: ConnectedCard): string =>
    link === "" ? "" : `${mode} ${link} ${vlan}`;
  return cards.map((card) => ({ uuid: card.uuid, mac: card.mac, model, link: linkOf(card) }));
}
