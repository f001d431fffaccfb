import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";
import { findCredentials, findCredentialsInArguments } from "#shared/lib/find-credentials.ts";
import { hasUnprefixedVariables } from "#shared/model/instance-environment.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { INSTANCE_KINDS, type OutdatedSecrets } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { hasFormerDatabasePort, withDatabasePorts } from "./database-ports.ts";
import type { Provide, Provisions, Runner, RunningStatus } from "./drivers/driver-interface.ts";
import { referencesIn, type EnvironmentResolver } from "./environment-resolver.ts";
import type { HostDrivers } from "./host-drivers.ts";
import type { RegistryImages } from "./images/registry-images.ts";
import { withSecretFiles, type ContainerFiles } from "#shared/model/container-mounts.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { bindsClusterAddress } from "#shared/instances/listen-addresses.ts";
import { startedWithout } from "#shared/instances/pending-defaults.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import { decryptValues, requireValues, valuesOf, type ValueCipher } from "#shared/model/workload-values.ts";
import { paramsOf } from "#shared/scaling-groups/profile-instance-template.ts";

const QUORUM_TIMEOUT_MS = 1000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly images?: Pick<RegistryImages, "directoryFor">;
  readonly environment?: EnvironmentResolver;
  /** Returns why this host's load balancer will not start by itself, or null if it may. */
  readonly whyNoBalancer?: () => string | null;
  readonly cipher: ValueCipher;
  /** Waits a while for the active key, which a host may lack just after a join or a restart. */
  readonly awaitKey?: () => Promise<void>;
}

interface Host extends Pick<HostDrivers, "systems" | "registryImages" | "exposureOf"> {
  /** The driver of programs also keeps the start records of VMs and containers. */
  readonly drivers: { readonly process: Pick<Runner, "recordDelivery"> };
}

export interface Provisioning {
  readonly provide: Provide;
  /** Masks an instance's secrets in its output, also its values and the passwords in its command. */
  readonly redact: (instance: Partial<Instance>, output: string) => string;
  readonly exposureOf: HostDrivers["exposureOf"];
  /** Whether a running instance was given an address or port that is no longer valid. Never true for a VM. */
  readonly usesFormerAddress: (instance: Instance, status: RunningStatus) => boolean;
  /** Returns which of a running instance's secrets are known to be outdated. Never rejects. */
  readonly outdatedIn: (instance: Instance, status: RunningStatus) => Promise<OutdatedSecrets | null>;
}

/** Collects what an instance gets from the registry at its start. Root's opt-in is enforced here, on the host. */
export function provisioningOf(
  { registry, images, environment, cipher, awaitKey, whyNoBalancer = () => null }: Deps,
  host: Host,
): Provisioning {
  return {
    async provide(instance, signal) {
      const stored = { ...instance, params: paramsOf(registry.state, instance) };
      if (valuesOf(stored).size > 0) await awaitKey?.();
      const { env, params, files = {} } = requireValues(stored, cipher);
      const { uuid, system: image, kind, command = [] } = instance;
      const isOwn = host.systems.some((one) => one.name === image && one.kind === kind);
      const isStored = !isOwn && registry.state.images.has(image);
      if (command.length > 0 && !isStored)
        throw new Error(
          `the image ${image} is not from the registry on this host, so its command cannot be replaced`,
        );
      if (isSet(files) && !isStored)
        throw new Error(`the image ${image} is not from the registry on this host, so it takes no files`);
      if ((instance.entrypoint || instance.user) && !isStored)
        throw new Error(
          `the image ${image} is not from the registry on this host, so it takes no entrypoint or user`,
        );
      const needsIsolation = kind !== "fake" && (isStored || hasUnprefixedVariables(env));
      if (needsIsolation && host.registryImages === undefined) {
        const what = isStored ? "images from the registry" : "variables without the prefix OSP_";
        throw new Error(`this host does not allow ${what}; as root, create ${IMAGES_OPT_IN_FILE}`);
      }
      const imageDirectory = isStored ? await images?.directoryFor(uuid, image, signal) : undefined;
      await environment?.untilServed(instance, whyNoBalancer, signal);
      const resolved = environment?.resolve(withSecretFiles({ env, files })) ?? {
        environment: {},
        secretFiles: {},
        delivery: undefined,
      };
      const { delivery, ...variables } = resolved;
      return {
        ...variables,
        ...(delivery && { delivery: withDatabasePorts(registry.state, instance, delivery) }),
        params,
        ...withFiles(resolved.secretFiles, files),
        ...(await environment?.networkOf(instance)),
        needsIsolation,
        takesCommands: isStored,
        ...(imageDirectory !== undefined && { imageDirectory }),
      };
    },
    exposureOf: (instance, desired) =>
      host.exposureOf(instance, { ...desired, ...decryptValues({ params: desired.params }, cipher) }),
    usesFormerAddress(instance, status) {
      const { host, kind } = instance;
      if (status.address !== undefined && environment?.isFormerAddress(status.address) === true) return true;
      if (status.delivery === undefined || INSTANCE_KINDS[kind].isVm) return false;
      if (hasFormerDatabasePort(registry.state, status.delivery)) return true;
      const { addrIndex = 0 } = registry.state.members.get(host ?? "") ?? {};
      if (status.delivery.index >= addrIndex) return false;
      const { addresses, databases } = targetsOf(registry.state, instance);
      const isBound = bindsClusterAddress(instance) && !startedWithout("private_ports", instance, status);
      return addresses.length + databases.length > 0 || isBound;
    },
    async outdatedIn(instance, { run, delivery }) {
      const [{ uuid }, env] = [instance, withSecretFiles(instance)];
      const hasDatabases = targetsOf(registry.state, instance).databases.length > 0;
      if (environment === undefined || (referencesIn(env).length === 0 && !hasDatabases)) return null;
      const lacksPorts = hasDatabases && delivery?.ports === undefined;
      if (delivery !== undefined && !lacksPorts) return environment.outdatedIn(env, delivery);
      try {
        await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
        // A process whose ports were not recorded is taken to have the present ones.
        const known = delivery ?? environment.inferDelivery(env, run);
        await host.drivers.process.recordDelivery(uuid, withDatabasePorts(registry.state, instance, known));
      } catch {
        // The quorum or a key is missing, or the disk is full. The next reconcile iteration tries again.
      }
      return delivery === undefined ? null : environment.outdatedIn(env, delivery);
    },
    redact(instance, output) {
      const command =
        instance.command ?? registry.state.images.get(instance.system ?? "")?.definition.command ?? [];
      const values = [...valuesOf(instance).values()].map(cipher.decrypt);
      const literals = [
        ...values.flatMap(secretsInValue),
        ...credentialsIn([...(instance.entrypoint ?? []), ...command]),
      ];
      return environment?.redact(withSecretFiles(instance), output, literals) ?? output;
    },
  };
}

/** Separates the files of an instance from the files of its variables. */
function withFiles(
  resolved: Provisions["secretFiles"],
  files: ContainerFiles,
): Pick<Provisions, "secretFiles" | "mountedFiles"> {
  if (!isSet(files)) return { secretFiles: resolved };
  const contents = Object.entries(files).map(([path, file]) => {
    if ("text" in file) return [path, Buffer.from(file.text).toString("base64")] as const;
    const data = "secret" in file ? resolved[path] : Buffer.from(file.base64, "base64").toString("base64");
    return [path, data ?? ""] as const;
  });
  return {
    secretFiles: Object.fromEntries(Object.entries(resolved).filter(([name]) => !Object.hasOwn(files, name))),
    mountedFiles: Object.fromEntries(contents),
  };
}

/** A program may print a whole value, or only the password in it. A flag or a small number is too common to mask. */
function secretsInValue(value: string): readonly string[] {
  if (/^(?:true|false|\d{1,5})$/i.test(value)) return [];
  return [value, ...findCredentials(value).map(([from, to]) => value.slice(from, to))];
}

function credentialsIn(command: readonly string[]): readonly string[] {
  return findCredentialsInArguments(command).flatMap((spans, at) =>
    spans.map(([from, to]) => command[at]?.slice(from, to) ?? ""),
  );
}
