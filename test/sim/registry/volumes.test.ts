import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { createVolume, createVolumeUser } from "#test/support/instances/volume-builders.ts";
import { kindOf } from "#test/support/registry-log.ts";
import { VolumesOracle, type VolumeCommand, type VolumeModel } from "./volumes-oracle.ts";

// Compares the reducers of named volumes, and of the containers that mount them, with an independent oracle.

const HOSTS = ["peer-1", "peer-2", "peer-3"];
const IDS = ["a", "b", "c"];

const seeds = selectSeeds(300);
const outcomes = new Set<string>();

/** Usually has the volume's current owner, epoch and term. */
function randomCommand(prng: Prng, { volumes }: VolumesOracle): VolumeCommand {
  const id = prng.pick(IDS);
  const known = volumes.find((one) => one.id === id);
  const usually = <T>(value: T | undefined, other: T): T => (prng.chance(0.9) ? (value ?? other) : other);
  const [peer, replicas] = [usually(prng.pick(HOSTS), "peer-9"), prng.pick([1, 2, 2, 2] as const)];
  const seen = { id, host: usually(known?.host, peer), epoch: usually(known?.copy?.epoch, 0) };
  const [term, to] = [usually(known?.term, 1), usually(known?.copy?.host, peer)];
  return prng.pick<VolumeCommand>([
    createVolume(id, { host: prng.chance(0.7) ? "peer-1" : peer, replicas }),
    { type: "volume.change", id, ...(prng.chance(0.5) ? { size: 32 * prng.between(1, 4) } : { replicas }) },
    { type: "volume.made", id, host: seen.host },
    prng.chance(0.3) ? { type: "volume.delete", id } : { type: "volume.behind", ...seen },
    { type: "volume.mirror", ...seen, to: prng.pick(HOSTS) },
    { type: "volume.caught_up", ...seen, state: "mirrored" },
    { type: "volume.caught_up", ...seen, state: "equal" },
    { type: "volume.resume", ...seen },
    { type: "volume.move", id, to: prng.chance(0.3) ? null : peer, ...(prng.chance(0.5) && { term }) },
    { type: "volume.switch", id, term, to, force: prng.chance(0.3), rebuilds: prng.chance(0.2) },
    prng.chance(0.3)
      ? { type: "volume.abandon", id, term, to }
      : { type: "volume.made", id, host: seen.host },
  ]);
}

function modelsOf(state: RegistryState): VolumeModel[] {
  return [...state.volumes.values()].map(
    ({ id, size, replicas, host, next, term, made, awaitsBackup, replica }) => {
      const copy = replica && {
        host: replica.host,
        state: replica.state,
        epoch: replica.epoch,
        isNew: replica.madeAt !== undefined,
      };
      return {
        id,
        size,
        replicas,
        host,
        next,
        term,
        made,
        isLost: awaitsBackup === true,
        copy: copy ?? null,
      };
    },
  );
}

const simulate = oncePerSeed((seed) => {
  const [prng, log, oracle] = [new Prng(seed), withHosts(HOSTS.length), new VolumesOracle(HOSTS)];
  let restarting = decodeState(encodeState(log.state));
  const next = (): [command: { readonly type: string }, refusal: string | null] => {
    const [n, named] = [prng.below(3), IDS.filter(() => prng.chance(0.5))];
    const host = oracle.volumes.find(({ id }) => id === named[0])?.host ?? "peer-1";
    const [uuid, command] = [`i-${n}`, randomCommand(prng, oracle)];
    if (prng.chance(0.1)) return [createVolumeUser(n, { named, host }), oracle.addUser(uuid, named, host)];
    const deletion = { type: "instance.delete", uuid, force: true };
    if (prng.chance(0.05)) return [deletion, oracle.removeUser(uuid)];
    return [command, oracle.apply(command, log.state.index + 1)];
  };
  for (let step = 0; step < 300; step += 1) {
    const [command, refusal] = next();
    const applied = log.apply(command);
    expect(kindOf(applied), JSON.stringify(command)).toBe(refusal);
    expect(modelsOf(log.state), JSON.stringify(command)).toEqual(oracle.volumes);
    expect([...log.state.instances.values()].map(({ host }) => host)).toEqual(
      oracle.users.map(({ host }) => host),
    );
    expect(invariantViolations(log.state)).toEqual([]);
    if (prng.chance(0.05)) restarting = decodeState(encodeState(restarting));
    expect(log.entries.slice(-1).map((entry) => applyEntry(restarting, entry))).toEqual([applied]);
    outcomes.add(`${command.type} ${refusal ?? "done"}`);
  }
  expect(encodeState(restarting)).toBe(encodeState(log.state));
});

test.each(seeds)("volumes match the oracle (SIM_SEED=%i)", (seed) => simulate(seed));

test.skipIf(seeds.length < 10)("the seeds apply and refuse every command", async () => {
  for (const seed of seeds) await simulate(seed);
  const verbs = "create change made delete mirror behind caught_up resume move switch abandon".split(" ");
  const expected = verbs.flatMap((verb) => [
    `volume.${verb} done`,
    `volume.${verb} ${verb === "move" ? "not_found" : "change_refused"}`,
  ]);
  expect(expected.filter((one) => !outcomes.has(one))).toEqual([]);
});
