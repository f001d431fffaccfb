import { desiredInstanceOf } from "#agent/instances/desired-instance.ts";
import type { QemuDriver } from "#agent/instances/drivers/qemu/driver.ts";
import { DisksLostError, type InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { requireInstance } from "#agent/instances/path-component-validation.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { prepareReplica } from "./replica-files.ts";
import type { ReplicaStore } from "./secondary.ts";

interface Deps extends Pick<ReplicaStore, "runExclusive"> {
  readonly registry: Pick<Registry, "state">;
  readonly self: MemberId;
  readonly driver: Pick<QemuDriver, "kill" | "inspect" | "serveReplica">;
  readonly storage: Pick<InstanceStorage, "ensure" | "remove" | "directoryOf" | "pathsOf">;
}

/** The replicas of VMs' disks on this host. */
export function vmReplicas({ registry, self, driver, storage, runExclusive }: Deps): ReplicaStore {
  return {
    recordOf: (uuid) => registry.state.instances.get(uuid),
    runExclusive,
    async open({ uuid, epoch, writers, key }) {
      const instance = requireInstance(registry, uuid);
      const status = await driver.inspect(uuid);
      const awaited = status.state === "up" ? status.migration : undefined;
      if (awaited === undefined || awaited.index !== instance.migration?.index) await driver.kill(uuid);
      const [directory, paths] = [storage.directoryOf(instance), storage.pathsOf(instance)];
      const wasWhole = await prepareReplica(
        {
          uuid,
          directory,
          madeAt: instance.replica?.madeAt,
          isGuarded: instance.replica?.madeAt === undefined,
          remedy: `run \`muster instances replica ${instance.name} --resync\``,
          remove: () => storage.remove(uuid, instance.diskTemplate),
          ensure: (onNew) =>
            storage.ensure({ ...instance, made: false }, onNew).then(
              () => true,
              (error: unknown) => (error instanceof DisksLostError ? false : Promise.reject(error as Error)),
            ),
        },
        writers,
      );
      const launch = { ...desiredInstanceOf(registry.state, self, instance), ...paths, untilMs: null };
      const host = registry.state.members.get(self)?.addr ?? "";
      const port = key === null ? 0 : await driver.serveReplica(launch, { epoch, key, host });
      return { disks: paths.disks, directory, wasWhole, port };
    },
  };
}
