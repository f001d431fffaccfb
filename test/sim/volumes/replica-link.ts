import type { Guest } from "#agent/instances/replication/resync.ts";
import type { ReplicaStore } from "#agent/instances/replication/secondary.ts";
import type { ReplicaLink } from "#agent/instances/volumes/copy-interface.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { Agent } from "./agent.ts";
import { BLOCK_MIB, type CopyModel } from "./machine.ts";

// Models both ends of a resync: agent/instances/replication/resync.ts and secondary.ts.

const RESUME_TIMEOUT_MS = 5000;

/** Runs `work` on the replica's host, if its registry shows the replica as behind at the sender's epoch. */
function whileBehind<T>(
  { replicas }: Agent,
  sent: Volume,
  work: (store: ReplicaStore) => Promise<T>,
): Promise<T> {
  const requireStore = (): ReplicaStore => {
    const { host, replica } = replicas.recordOf(sent.id) ?? {};
    if (host === sent.host && replica?.state === "behind" && replica.epoch === sent.replica?.epoch)
      return replicas;
    throw new Error("the host or the replica has changed in the registry");
  };
  return requireStore().runExclusive(sent.id, () => work(requireStore()));
}

type InSession = <T>(what: string, work: (file: CopyModel) => T) => Promise<T>;

export function linkOf(owner: Agent): ReplicaLink {
  const { process } = owner;
  const requestOf = ({ id, replica }: Volume, key: string | null) => ({
    uuid: id,
    epoch: replica?.epoch ?? 0,
    writers: [],
    key,
  });
  return {
    async open(volume, key, signal) {
      const [to, session] = [volume.replica?.host ?? "", {}];
      const { port, wasWhole } = await process.call(to, { what: "open", signal }, async (other) => {
        await other.process.readBarrier();
        return whileBehind(other, volume, async (store) => {
          other.sessions.delete(volume.id);
          const opened = await store.open(requestOf(volume, key));
          other.sessions.set(volume.id, session);
          return opened;
        });
      });
      const inSession: InSession = (what, work) =>
        process.call(to, { what, signal }, async (other) =>
          whileBehind(other, volume, async () => {
            if (other.sessions.get(volume.id) !== session) throw new Error("the session is no longer valid");
            await other.process.step(`serve ${what}`);
            if (other.process.machine.isDiskFailing) throw new Error("the disk is full");
            return work(other.files.open(volume.id));
          }),
        );
      return { port, catchUp: (writer) => catchUp(owner, volume, { writer, wasWhole, inSession }) };
    },
    async resume(volume, key, signal) {
      const options = { what: "resume", signal, timeoutMs: RESUME_TIMEOUT_MS };
      const response = await process.call(volume.replica?.host ?? "", options, (other) =>
        other.onResume(volume.host, requestOf(volume, key), new AbortController().signal),
      );
      return (response as { port: number }).port;
    },
  };
}

async function catchUp(
  { files }: Agent,
  volume: Volume,
  { writer, wasWhole, inSession }: { writer: Guest | null; wasWhole: boolean; inSession: InSession },
): Promise<void> {
  const own = files.open(volume.id);
  const copyDiffering = async (blocks: readonly number[]): Promise<number[]> => {
    const hashes = [...own.cache];
    const differing = await inSession("compare", ({ cache }) => blocks.filter((i) => cache[i] !== hashes[i]));
    const content = [...own.cache];
    if (differing.length > 0)
      await inSession("write", (file) => differing.forEach((i) => file.writeThrough(i, content[i] ?? 0)));
    return differing;
  };
  const changed = wasWhole ? await writer?.changesOf(volume.id) : null;
  const all = Array.from({ length: volume.size / BLOCK_MIB }, (_, i) => i);
  let suspects = await copyDiffering(changed?.map(([block]) => block) ?? all);
  if (writer === null) await files.sync(volume);
  else if (suspects.length > 0) {
    await writer.drain();
    suspects = await copyDiffering(suspects);
    if (suspects.length > 0) await writer.whilePaused(() => copyDiffering(suspects));
  }
  await inSession("finish", (file) => {
    file.sync();
    [file.unfinished, file.isFormatted] = [undefined, true];
  });
}
