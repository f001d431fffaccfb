import type { InstancePortAllocator } from "#agent/instances/drivers/port-allocator.ts";
import type { ReplicaStore } from "#agent/instances/replication/secondary.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { RESUME } from "./replica-link.ts";
import type { VolumeFiles } from "./volume-files.ts";
import type { VolumeReconciler } from "./volume-reconciler.ts";

const QUORUM_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Omit<FileTransport, "request">;
  readonly files: Pick<VolumeFiles, "prepareReplica" | "resumeReplica" | "diskOf" | "directoryOf">;
  readonly ports: Pick<InstancePortAllocator, "allocate" | "release">;
  readonly reconcilerOf: (id: string) => Pick<VolumeReconciler, "runExclusive" | "reopenReplica">;
}

/** Serves the owners of the volumes whose replicas are on this host. */
export function serveVolumeReplicas({ registry, transport, files, ports, reconcilerOf }: Deps): ReplicaStore {
  /** Returns the port at which the replica accepts writes with the key, or 0 without one. */
  const reopen = async (
    volume: Volume,
    key: string | null,
    prepare: () => Promise<void>,
  ): Promise<number> => {
    const { id, size, replica: { epoch = 0 } = {} } = volume;
    const host = registry.state.members.get(transport.self)?.addr ?? "";
    let port = 0;
    await reconcilerOf(id)
      .reopenReplica(volume, async () => {
        await prepare();
        if (key === null) return null;
        port = await ports.allocate(id);
        return { mode: "replica", size, epoch, host, port, key };
      })
      // From now on, the port is in use, which keeps others off it.
      .finally(() => ports.release(id));
    return port;
  };
  RESUME.handle(transport, async ({ uuid, epoch, writers, key }, from, signal) => {
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    const requireVolume = (): Volume => {
      const volume = registry.state.volumes.get(uuid);
      const { host, epoch: current, state } = volume?.replica ?? {};
      if (volume?.host === from && host === transport.self && current === epoch && state === "mirrored")
        return volume;
      throw new Error("the host or the replica has changed in the registry");
    };
    return refusingOnError("resume the replica", signal, () =>
      reconcilerOf(requireVolume().id).runExclusive(async () => {
        const volume = requireVolume();
        return { port: await reopen(volume, key, () => files.resumeReplica(volume, writers)) };
      }),
    );
  });
  return {
    recordOf: (id) => registry.state.volumes.get(id),
    runExclusive: (id, work) => reconcilerOf(id).runExclusive(work),
    async open({ uuid, writers, key }) {
      const volume = registry.state.volumes.get(uuid) as Volume;
      let wasWhole = false;
      const port = await reopen(volume, key, async () => {
        wasWhole = await files.prepareReplica(volume, writers);
      });
      return { disks: [files.diskOf(volume)], directory: files.directoryOf(uuid), wasWhole, port };
    },
  };
}
