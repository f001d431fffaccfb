import type { Command } from "#shared/registry/command-catalog.ts";

export type VolumeCommand = Extract<Command, { readonly type: `volume.${string}` }>;

interface Copy {
  readonly host: string;
  readonly state: string;
  readonly epoch: number;
  readonly isNew: boolean;
}

export interface VolumeModel {
  readonly id: string;
  size: number;
  replicas: number;
  host: string;
  next: string | null;
  term: number;
  made: boolean;
  isLost: boolean;
  copy: Copy | null;
}

const REFUSED = "change_refused";

/** Models named volumes and the containers that mount them. Each method returns the kind of refusal, or null. */
export class VolumesOracle {
  volumes: VolumeModel[] = [];
  users: { readonly uuid: string; readonly mounts: readonly string[]; host: string }[] = [];
  readonly #hosts: readonly string[];

  constructor(hosts: readonly string[]) {
    this.#hosts = hosts;
  }

  addUser(uuid: string, mounts: readonly string[], host: string): string | null {
    if (this.users.some((one) => one.uuid === uuid)) return "instance_exists";
    if (!mounts.every((id) => this.volumes.some((one) => one.id === id && one.host === host)))
      return "no_host_fits";
    this.users.push({ uuid, mounts, host });
    return null;
  }

  removeUser(uuid: string): string | null {
    if (!this.users.some((one) => one.uuid === uuid)) return "instance_not_found";
    this.users = this.users.filter((one) => one.uuid !== uuid);
    return null;
  }

  apply(command: VolumeCommand, index: number): string | null {
    const refusal = this.#apply(command, index);
    for (const one of this.volumes) if (one.replicas === 1 && one.next === null) one.copy = null;
    return refusal;
  }

  // oxlint-disable-next-line complexity -- one case per command, side by side
  #apply(command: VolumeCommand, index: number): string | null {
    const known = this.volumes.find(({ id }) => id === command.id);
    if (command.type === "volume.create") {
      const { id, size, replicas, host } = command;
      if (known !== undefined) return REFUSED;
      if (!this.#hosts.includes(host)) return "member_not_found";
      this.volumes.push({
        id,
        size,
        replicas,
        host,
        next: null,
        term: index,
        made: false,
        isLost: false,
        copy: null,
      });
      return null;
    }
    if (known === undefined) {
      if (command.type === "volume.move" && command.to === null) return null;
      return /change|delete|move/.test(command.type) ? "not_found" : REFUSED;
    }
    if ("host" in command && command.host !== known.host) return REFUSED;
    if ("epoch" in command && command.epoch !== (known.copy?.epoch ?? 0)) return REFUSED;
    if ("term" in command && command.term !== known.term) return REFUSED;
    const { copy } = known;
    switch (command.type) {
      case "volume.change":
        if ((command.size ?? Infinity) < known.size) return REFUSED;
        [known.size, known.replicas] = [command.size ?? known.size, command.replicas ?? known.replicas];
        return null;
      case "volume.made":
        [known.made, known.isLost] = [true, false];
        return null;
      case "volume.delete":
        if (this.users.some(({ mounts }) => mounts.includes(known.id))) return REFUSED;
        this.volumes = this.volumes.filter((one) => one !== known);
        return null;
      case "volume.mirror":
        if (command.to === known.host || ![null, command.to].includes(known.next)) return REFUSED;
        known.copy = emptyCopy(command.to, index);
        return null;
      case "volume.behind":
        known.copy = copy && { ...copy, state: "behind", epoch: index };
        return null;
      case "volume.caught_up":
        if (copy === null) return REFUSED;
        known.copy = { ...copy, state: command.state, isNew: false };
        return null;
      case "volume.resume":
        if (copy?.state !== "equal") return REFUSED;
        known.copy = { ...copy, state: "mirrored", epoch: index };
        return null;
      case "volume.move":
        return this.#move(known, command.to === known.host ? null : command.to, index);
      case "volume.switch":
        return this.#switch(known, command, index);
      case "volume.abandon":
        return this.#abandon(known, command.to, index);
    }
  }

  #abandon(known: VolumeModel, to: string, index: number): string | null {
    const [set, former] = [this.#linkedTo(known), known.host];
    if (to === former || !this.#hosts.includes(to)) return REFUSED;
    for (const one of set) {
      const isLost = one.made && (one.copy?.host !== to || one.copy.isNew);
      one.copy = isLost || one.copy === null ? null : emptyCopy(former, index);
      [one.host, one.next, one.term, one.isLost] = [to, null, index, one.isLost || isLost];
    }
    for (const user of this.users) if (set.some(({ id }) => user.mounts.includes(id))) user.host = to;
    return null;
  }

  #move(known: VolumeModel, to: string | null, index: number): string | null {
    if (to !== null && !this.#hosts.includes(to)) return "member_not_found";
    if (to !== null && this.#linkedTo(known).some(({ isLost }) => isLost)) return REFUSED;
    for (const one of this.#linkedTo(known)) {
      one.next = to;
      if (to !== null && one.made && one.copy?.host !== to) one.copy = emptyCopy(to, index);
    }
    return null;
  }

  #switch(
    known: VolumeModel,
    { to, force = false, rebuilds = false }: Extract<VolumeCommand, { type: "volume.switch" }>,
    index: number,
  ): string | null {
    const [set, former] = [this.#linkedTo(known), known.host];
    const canGo = ({ made, copy }: VolumeModel): boolean =>
      !made || (copy?.host === to && !copy.isNew && (force || copy.state !== "behind"));
    if (to === former || !this.#hosts.includes(to) || !set.every(canGo)) return REFUSED;
    for (const one of set) {
      const { copy } = one;
      [one.host, one.next, one.term] = [to, null, index];
      if (copy === null) continue;
      const isNew = rebuilds || copy.state === "behind";
      one.copy = {
        host: former,
        epoch: index,
        isNew,
        state: !isNew && copy.state === "equal" ? "equal" : "behind",
      };
    }
    for (const user of this.users) if (set.some(({ id }) => user.mounts.includes(id))) user.host = to;
    return null;
  }

  #linkedTo({ id }: VolumeModel): VolumeModel[] {
    const ids = new Set([id]);
    for (const one of ids)
      for (const { mounts } of this.users)
        if (mounts.includes(one)) for (const other of mounts) ids.add(other);
    return this.volumes.filter((one) => ids.has(one.id));
  }
}

const emptyCopy = (host: string, epoch: number): Copy => ({ host, state: "behind", epoch, isNew: true });
