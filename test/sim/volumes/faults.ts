import type { Volume } from "#shared/registry/records/volume.ts";
import { BLOCK_MIB, newDaemon, USER, type Machine } from "./machine.ts";
import type { World } from "./world.ts";

/** Begins a fault on a host, and returns what ends it. */
type Fault = (world: World, machine: Machine) => (() => void) | void;

function cut({ cuts }: World, names: readonly string[]): () => void {
  cuts.push(...names);
  return () => names.forEach((name) => cuts.splice(cuts.indexOf(name), 1));
}

const linksOf = ({ machines }: World, machine: Machine): string[] =>
  machines.filter((one) => one !== machine).map(({ peer }) => `${machine.peer} ${peer}`);

function killAgent(world: World, machine: Machine): () => void {
  world.agents.get(machine.peer)?.process.life.end();
  return () => world.startAgent(machine);
}

function cutPower(world: World, machine: Machine): () => void {
  const restart = killAgent(world, machine);
  machine.cutPower();
  return () => {
    machine.powerOn();
    restart();
  };
}

function stall(life: Machine["life"] | undefined): () => void {
  life?.freeze();
  return () => life?.thaw();
}

function onAll(world: World, fault: Fault): () => void {
  const ends = world.machines.map((one) => fault(world, one));
  return () => ends.forEach((end) => end?.());
}

const anyVolume = ({ prng, volumes }: World): Volume => prng.pick(volumes);

export const FAULTS = {
  "stall the agent": ({ agents }, { peer }) => stall(agents.get(peer)?.process.life),
  "kill the agent": killAgent,
  "kill all agents": (world) => onAll(world, killAgent),
  "stall the daemons": (_world, { life }) => stall(life),
  "stall the host": ({ agents }, { peer, life }) => {
    const ends = [stall(life), stall(agents.get(peer)?.process.life)];
    return () => ends.forEach((end) => end());
  },
  "kill a service": (world, machine) => {
    const service = machine.services.get(anyVolume(world).id);
    if (service !== undefined) machine.kill(service);
  },
  "kill a storage daemon": (world, machine) => {
    const service = machine.services.get(anyVolume(world).id);
    const { setup, isExported } = service?.next ?? service?.daemon ?? {};
    if (service && (setup?.mode === "alone" || setup?.mode === "mirrored"))
      machine.replaceDaemon(service, newDaemon(setup, isExported));
  },
  "cut a link": (world, machine) => cut(world, [world.prng.pick(linksOf(world, machine))]),
  "cut all links but the leader's": (world, machine) => cut(world, linksOf(world, machine)),
  "cut the link to the leader": (world, { peer }) => cut(world, [peer]),
  "isolate the host": (world, machine) => cut(world, [machine.peer, ...linksOf(world, machine)]),
  "lose the quorum": (world) => onAll(world, (_world, { peer }) => cut(world, [peer])),
  "cut the power": cutPower,
  "cut the power of all hosts": (world) => onAll(world, cutPower),
  "fill the disk": (_world, machine) => {
    machine.isDiskFailing = true;
    return () => void (machine.isDiskFailing = false);
  },
  "fill the disk, and the registry's": (world, machine) => {
    const heal = cut(world, [machine.peer]);
    machine.isDiskFailing = true;
    return () => {
      machine.isDiskFailing = false;
      heal();
    };
  },
  "cut the links to the replica and the leader": (world, { peer }) =>
    cut(world, [peer, `${peer} ${anyVolume(world).replica?.host}`]),
  "fail all starts": (_world, machine) => {
    machine.areStartsFailing = true;
    return () => void (machine.areStartsFailing = false);
  },
  "replace the disk": (world, machine) => {
    const isRedundant = world.volumes.every(({ replica }) => (replica?.state ?? "behind") !== "behind");
    if (!isRedundant || world.erased.size > 0) return undefined;
    const end = cutPower(world, machine);
    for (const id of machine.files.keys()) world.erased.add(`${machine.peer} ${id}`);
    machine.files.clear();
    return end;
  },
} satisfies Record<string, Fault>;

/** What operators and jobs do. None of it uses force. */
export const OPERATIONS = {
  move: (world, { peer }) => void world.commit({ type: "volume.move", id: anyVolume(world).id, to: peer }),
  "cancel the move": (world) => void world.commit({ type: "volume.move", id: anyVolume(world).id, to: null }),
  switch: (world, { peer }) => {
    const { id, term, replica } = anyVolume(world);
    world.commit({ type: "volume.switch", id, term, to: replica?.host ?? peer });
  },
  grow: (world) => {
    const { id, size } = anyVolume(world);
    world.commit({ type: "volume.change", id, size: size + BLOCK_MIB });
  },
  "stop the user": (world) => {
    world.commit({ type: "instance.stop", uuid: USER });
    return () => void world.commit({ type: "instance.start", uuid: USER });
  },
  "drop the replica": (world) => {
    const { id } = anyVolume(world);
    world.commit({ type: "volume.change", id, replicas: 1 });
    return () => void world.commit({ type: "volume.change", id, replicas: 2 });
  },
} satisfies Record<string, Fault>;

export type EventName = keyof typeof FAULTS | keyof typeof OPERATIONS;
const EVENTS: Readonly<Record<EventName, Fault>> = { ...FAULTS, ...OPERATIONS };

/** Begins a fault or an operation, and returns an idempotent function that ends it. */
export function begin(world: World, name: EventName, machine: Machine): () => void {
  world.trace(`BEGIN ${name} (${machine.peer})`);
  let end = EVENTS[name](world, machine);
  world.afterFault();
  return () => {
    if (end === undefined) return;
    world.trace(`END ${name} (${machine.peer})`);
    end();
    end = undefined;
    world.afterFault();
  };
}
