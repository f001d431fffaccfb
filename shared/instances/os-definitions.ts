import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { closestMatch } from "#shared/lib/closest-match.ts";
import { parametersOf, typedParameters } from "#shared/model/hypervisor-parameters.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ResolvedNic } from "./nics.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";
import { hostOf, DISK_TASK_TIMEOUT_MS, hostTaskStep } from "./job-steps.ts";
import { ordinaryParamsOf } from "./status-views.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";

// The inputs that Ganeti OS definition scripts receive about a VM; see ganeti-os-interface(7).

type Texts = Readonly<Record<string, string>>;

/** Name of the host task that checks parameters against an OS definition. */
export const VERIFY_OS_TASK = "instances.verify";

const COMMON_VM_PARAMS = new Set(["ssh_key", "user_data", "dns", "guest_port", "port"]);

/** Lists the images that an OS definition provides, named as in Ganeti. `name+variant` selects a single variant. */
export function imagesOfDefinition(
  name: string,
  variants: readonly string[],
): readonly { readonly name: string; readonly variant: string }[] {
  if (variants.length === 0) return [{ name, variant: "" }];
  const [, named] = name.split(/\+(.*)/);
  if (named !== undefined) return variants.includes(named) ? [{ name, variant: named }] : [];
  return variants.map((variant) => ({ name: `${name}+${variant}`, variant }));
}

/**
 * Returns the parameters that the OS definition declares, or an error message for an unknown one.
 *
 * @param known Null if the definition predates parameters, in which case it receives none.
 */
export function parametersFor(given: Texts, known: readonly string[] | null): Texts | string {
  if (known === null) return {};
  const unknown = Object.keys(given).find((name) => !known.includes(name) && !COMMON_VM_PARAMS.has(name));
  if (unknown === undefined)
    return Object.fromEntries(Object.entries(given).filter(([name]) => known.includes(name)));
  const suggestion = closestMatch(unknown, [...known, ...COMMON_VM_PARAMS]);
  return `the OS definition has no parameter '${unknown}'${suggestion === null ? "" : `; did you mean ${suggestion}?`}`;
}

/** Returns the steps that verify an image and its parameters before an instance's disks are erased. */
export function osVerificationSteps(
  view: ClusterView,
  instance: Instance,
  changes: Partial<Pick<Instance, "system" | "params">>,
): readonly StepSpec[] {
  const { system: image = instance.system, params = instance.params } = changes;
  const host = hostOf(view, instance);
  if (host === null) return [];
  // Match the OS definition even if the variant is unknown or omitted.
  const isNamed = ({ name }: { readonly name: string }): boolean =>
    name.split("+")[0] === image.split("+")[0];
  const offered = liveReportOf(view, host.peer)?.instances?.systems ?? [];
  const match = offered.find(({ name }) => name === image) ?? offered.find(isNamed);
  if (match?.verifies !== true) return [];
  const visible = ordinaryParamsOf({ ...instance, params });
  return [hostTaskStep(VERIFY_OS_TASK, host, { system: image, params: visible }, DISK_TASK_TIMEOUT_MS)];
}

export function osScriptVariables(
  instance: Instance,
  here: { readonly host: string; readonly nics: readonly ResolvedNic[] },
): Texts {
  const hvparams = parametersOf(instance.hvparams);
  const { memory, spindles, autoBalance } = instance;
  return Object.fromEntries([
    ...named("INSTANCE", {
      NAME: instance.name,
      OS: instance.system,
      UUID: instance.uuid,
      CTIME: instance.createdAt / 1000,
      MTIME: instance.changedAt / 1000,
      PRIMARY_NODE: here.host,
      SECONDARY_NODES: "",
      // It is a reinstall if the installation is newer than the instance's assignment to this host.
      REINSTALL: instance.installed > instance.term ? 1 : null,
    }),
    ...named("INSTANCE_BE", {
      minmem: memory.min,
      maxmem: memory.max,
      vcpus: wholeVcpusOf(instance),
      spindle_use: spindles,
      auto_balance: autoBalance,
      always_failover: false,
    }),
    ...named("INSTANCE_HV", typedParameters(hvparams)),
    ...instance.disks.flatMap(({ uuid, name }, index) => named(`DISK_${index}`, { UUID: uuid, NAME: name })),
    ...named("NIC", { COUNT: here.nics.length }),
    ...here.nics.flatMap((nic, index) => named(`NIC_${index}`, nicVariables(nic, hvparams.nic_type))),
  ]);
}

/** Environment variables for an OS definition script. A null value omits the variable. */
type Values = Readonly<Record<string, string | number | boolean | null>>;

function nicVariables({ mac, uuid, name, ip, mode, link, network }: ResolvedNic, type: string): Values {
  return {
    MAC: mac,
    UUID: uuid,
    NAME: name,
    IP: ip,
    MODE: mode,
    BRIDGE: mode === "bridged" ? link : null,
    LINK: link || null,
    FRONTEND_TYPE: type,
    ...(network && {
      NETWORK_NAME: network.name,
      NETWORK_UUID: network.uuid,
      NETWORK_TAGS: network.tags.join(" "),
      NETWORK_SUBNET: network.subnet,
      NETWORK_GATEWAY: network.gateway,
      NETWORK_SUBNET6: network.subnet6,
      NETWORK_GATEWAY6: network.gateway6,
      NETWORK_MAC_PREFIX: network.macPrefix,
    }),
  };
}

/** Prefixes the names of an OS script's environment variables, and formats booleans as Python does. */
function named(prefix: string, values: Values): (readonly [string, string])[] {
  return Object.entries(values).flatMap(([key, value]) => {
    if (value === null) return [];
    const text = typeof value === "boolean" ? (value ? "True" : "False") : String(value);
    return [[`${prefix}_${key}`, text] as const];
  });
}
