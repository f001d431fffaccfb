import { isIP } from "node:net";

import { Type, type Static } from "typebox";

import type { Driver, Launch, Limits, Place, Runner, Seen, Up } from "#agent/instances/drivers/driver.ts";
import type { Images } from "#agent/instances/guests/images.ts";
import { Notes } from "#agent/instances/guests/notes.ts";
import type { Taps } from "#agent/instances/guests/taps.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import type { Container, ContainerCard } from "#agent/ports/privileged.ts";
import { fixedAddressOf, nameServersOf } from "#shared/instances/cards.ts";
import { prepare, unpack, untilReleased } from "./disks.ts";

/** The limit of sethostname(2). */
const HOSTNAME_CHARS_MAX = 64;

/** State of a running container that must survive an agent restart. */
const Note = Type.Object({
  disks: Type.Array(Type.String()),
  cards: Type.Array(Type.Object({ uuid: Type.String() })),
});

interface Deps {
  /**
   * Runs the container runtime like any program: adopts it after a restart, applies limits, and kills it when its lease
   * expires.
   */
  readonly runner: Runner;
  readonly images: Pick<Images, "find" | "scratchFor">;
  readonly taps: Taps;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly folder: string;
  readonly systems: readonly SystemSetting[];
  /** The container runtime, or the error that explains why this host cannot run containers. */
  readonly runtime: Container["runtime"] | Error;
}

/** Runs containers with runc or crun. */
export class ContainerDriver implements Driver {
  readonly kind = "container";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #notes: Notes<typeof Note>;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#notes = new Notes(options.folder, "container.json", Note);
  }

  async known(): Promise<readonly string[]> {
    return (await this.#noted()).map(([uuid]) => uuid);
  }

  see(uuid: string): Promise<Seen> {
    return this.#deps.runner.see(uuid);
  }

  async install({ system }: Pick<Launch, "system">, place: Place, signal: AbortSignal): Promise<void> {
    const { images } = this.#deps;
    const { image } = this.#systemOf(system);
    const [first] = place.disks;
    if (first === undefined) throw new Error(`${system} needs a disk`);
    const scratch = images.scratchFor(first.uuid);
    await unpack(await images.find(image, signal), first.path, { scratch, signal });
  }

  async start(launch: Launch): Promise<Up> {
    const { uuid, name, system, params, untilMs } = launch;
    const { runner, taps } = this.#deps;
    const { runtime } = this.#options;
    if (runtime instanceof Error) throw runtime;
    const { command } = this.#systemOf(system);
    const disks = launch.disks.map(({ path }) => path);
    if (disks.length === 0) throw new Error(`${system} needs a disk`);
    for (const disk of disks) await prepare(disk);
    const linked = launch.cards.filter(({ link }) => link !== "");
    const cards: ContainerCard[] = [];
    for (const card of linked) {
      const { address = null, gateway = null } = fixedAddressOf(card, linked) ?? {};
      cards.push({
        name: taps.nameOf(card),
        ...(await taps.bridgeOf(card)),
        mac: card.mac,
        address,
        gateway,
      });
      await taps.remove(card);
    }
    await this.#notes.put(uuid, { disks, cards: linked.map((card) => ({ uuid: card.uuid })) });
    const container: Container = {
      runtime,
      hostname: name.slice(0, HOSTNAME_CHARS_MAX),
      disks,
      cards,
      nameServers: nameServersOf(params).filter((address) => isIP(address) !== 0),
      untilS: untilMs === null ? null : Math.floor(untilMs / 1000),
    };
    return runner.start({ ...launch, program: { command: () => command, user: null, container } });
  }

  async ask(uuid: string): Promise<void> {
    if ((await this.#notes.of(uuid)) !== null) await this.#deps.runner.ask(uuid);
  }

  async kill(uuid: string): Promise<void> {
    await this.#deps.runner.kill(uuid);
    const note = await this.#notes.of(uuid);
    if (note !== null) await untilReleased(note.disks);
  }

  end(uuid: string, why: string): Promise<void> {
    return this.#deps.runner.end(uuid, why);
  }

  taken(uuid: string, folder: string): Promise<number> {
    return this.#deps.runner.taken(uuid, folder);
  }

  limit(uuid: string, limits: Limits): Promise<boolean> {
    return this.#deps.runner.limit(uuid, limits);
  }

  /** Returns network usage only. The runner reports memory and CPU usage, as for all its programs. */
  async usage(): Promise<readonly InstanceUsage[]> {
    const told = [];
    for (const [uuid, { cards }] of await this.#noted())
      if (cards.length > 0 && (await this.see(uuid)).state === "up")
        told.push({ uuid, ...(await this.#deps.taps.trafficOf(cards)) });
    return told;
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
    // Containers keep running when the agent stops.
  }

  async #noted(): Promise<readonly (readonly [uuid: string, note: Static<typeof Note>])[]> {
    return this.#notes.among(await this.#deps.runner.known());
  }

  #systemOf(name: string) {
    const found = this.#options.systems.find((one) => one.name === name && one.kind === this.kind);
    const { command = null, boot: { image = null } = {} } = found ?? {};
    if (command === null || image === null) throw new Error(`this host does not offer ${name}`);
    return { command, image };
  }
}
